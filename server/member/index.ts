/** Assembles one member from real clocks, disks and sockets. */
export { startServer } from './server.js'
