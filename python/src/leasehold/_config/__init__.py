"""A client's arguments and settings."""
