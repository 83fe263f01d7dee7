"""Takes on the wire, and conditional updates."""
