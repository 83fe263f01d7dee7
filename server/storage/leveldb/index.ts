/** The LevelDB implementation of the Disk interface. */
export { LevelDisk } from './disk.js'
