/** The gRPC client for etcd. Import it lazily: only a member on etcd needs its libraries. */
export type { EtcdCredentials } from './connection.js'
export { GrpcEtcd, type GrpcEtcdOptions } from './grpc-etcd.js'
