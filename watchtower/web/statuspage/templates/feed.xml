<?xml version="1.0" encoding="utf-8"?>
<feed xmlns="http://www.w3.org/2005/Atom">
<id>{{ id }}</id>
<title>{{ page.title }} status</title>
<updated>{{ updated_at|stamp }}</updated>
<author><name>{{ page.title }}</name></author>
<link rel="alternate" type="text/html" href="{{ page.url or './' }}"/>
<link rel="self" type="application/atom+xml" href="{{ page.url.removesuffix('index.html').rstrip('/') or '.' }}/feed.atom"/>
{% for entry in entries %}
<entry>
<id>{{ entry.id }}</id>
<title>{{ entry.title }}</title>
<published>{{ entry.at|stamp }}</published>
<updated>{{ (entry.edited_at or entry.at)|stamp }}</updated>
<link rel="alternate" type="text/html" href="{{ page.url or './' }}#{{ entry.anchor }}"/>
<content type="text">{{ entry.text }}</content>
</entry>
{% endfor %}
</feed>
