services:
  order:
    url: https://shop.example.com/orders
    before:
      - {url: "https://shop.example.com/login?c={{csrf}}", form: {password: hunter2hunter2}, body: a=b}
      - {url: http://shop.example.com/, ca: /etc/ca.pem, keep: {csrf: cookie.csrf}}
      - {url: https://shop.example.com/, headers: {Host: "{{csrf}}"}}
  hosts:
    url: https://shop.example.com/orders
    before:
      - url: "{{next}}"
      - url: https://shop.example.com{{next}}/
  sources:
    url: https://shop.example.com/orders
    before:
      - url: https://shop.example.com/login
        keep: {a: access_token, b: "body ~ (a)(b)", c: "body ~ (", d e: body, f: json.a == 1}
  misspelled:
    url: https://shop.example.com/orders
    headers: {Authorization: "Bearer {{tokn}}"}
    before: &login [{url: https://shop.example.com/login, keep: {token: json.token}}]
  encoded: {url: https://shop.example.com/, auth: {basic: {user: a, password: "{{token}}"}}, before: *login}
  alone: {url: https://shop.example.com/orders, login_reuse: 1m}
