"""Servers, clients and fixtures that several tests share. Each module has one job."""
