"""The connections that watchtower makes for itself: to channels, proxies, the watchdog, peers and AWS.

They go on working when the resolver, an address, a CA file or a limit of the host fails. Probes do not use
this package: they must see what a client sees.
"""
