"""The pure core: the replicated state and every decision made from it, without I/O.

No asyncio, sockets, files, clocks, randomness or logging; import-linter checks it. Everything is a
function of its arguments, so every rule can be read, tested and replayed by itself.

    commands  ->  apply  ->  model.State               replicated, equal on every peer
    State + View  ->  evaluate.observe                 eligibility, majority, heartbeats, peers
    State + statuses  ->  decide.decide  ->  commands  incidents, routing, muting, delivery

Read model (the types), then ledger (what may be written), then decide (the policy).
"""
