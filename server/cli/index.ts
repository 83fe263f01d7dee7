/** The parts of the CLI that tests, benchmarks and embedders may use. */

export { startServer } from '../member/index.js'
export { LevelDisk } from '../storage/leveldb/index.js'
export { chainHash } from './api/chain-hash.js'
export { runDemo } from './commands/dev/demo/demo.js'
export { commands } from './commands/index.js'
export { command, placeholder, UsageError } from './framework/command.js'
export { dispatch } from './framework/dispatch.js'
export { commandHelp, overview } from './framework/help.js'
export { resolveSettings } from './framework/settings.js'
