services:
  shop: {url: https://shop.example.com, interval: 10ms, timeout: 1h, jitter: 80%}
  api: {url: https://api.example.com, interval: 5s, timeout: 6s, follow_redirects: 100}
  db: {url: tcp://db.internal:5432, confirm: {failures: 0, peers: 10}, recover: {recheck: 2d}}
probe: {concurrency: 0}
