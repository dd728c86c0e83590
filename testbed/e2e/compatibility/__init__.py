"""Compares Holdfast with MinIO itself, after an import from that MinIO."""
