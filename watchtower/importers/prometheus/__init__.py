"""Imports the files of Prometheus, blackbox_exporter and Alertmanager, which share syntax and client keys."""
