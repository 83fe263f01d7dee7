/**
 * Loads `ws` as the CommonJS package that it is. Its ES module wrapper makes Node scan eight source files for export
 * names, which takes about three times as much CPU as loading them.
 */
exports.WebSocket = require('ws').WebSocket
