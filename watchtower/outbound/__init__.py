"""The connections that watchtower makes for itself: to channels, proxies, the watchdog, peers and AWS.

They keep working when the resolver, an address or a CA file fails, or when the host hits a resource limit.
Probes do not connect through this package, because they must see what a client sees.
"""
