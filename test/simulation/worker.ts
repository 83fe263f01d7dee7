/** Entry point of a `SimulationWorker` thread: receives a seed and returns its outcome. */
import { parentPort } from 'node:worker_threads'
import { playSeed } from './seeds.js'
import type { Asked } from './worker-pool.js'

const port = parentPort
port?.on('message', ({ seed, options }: Asked) => {
  playSeed(seed, options).then((outcome) => port.postMessage(outcome))
})
