"""Waiting, time and threads, for both the blocking and the asyncio client."""
