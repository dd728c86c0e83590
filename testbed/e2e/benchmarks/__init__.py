"""Benchmarks, which are run by hand. docs/benchmarks.md has their results."""
