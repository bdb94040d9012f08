"""Converts the files of other monitors to a configuration, and lists what could not be converted.

Each source has a `convert(paths)` that fills a Result (result.py) with values made by text.py. validation.py
removes the entries that `watchtower check` would refuse, and writer.py writes the YAML.
route53.py, ingress/ and targets.py read inventories instead, and leave out what coverage.py finds monitored.
"""
