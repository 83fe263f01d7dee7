/** A deterministic in-memory model of etcd, with fault injection. */
export { EtcdModel, type EtcdModelOptions, type SavedEtcd } from './etcd-model.js'
export { type EtcdFaults, NO_FAULTS, type Outage } from './faults.js'
export type { Fate, ModelClient, ModelClientOptions } from './model-client.js'
export type { Commit } from './store.js'
