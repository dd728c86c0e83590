"""Object keys that a file system or a URL would mangle."""

KEYS = ["plain", "a", "a/b", "a//b", "//", "../up", "a/../b", "dir/", "späße/日本/🦀", "sp ace+plus%25", "x" * 1024]
