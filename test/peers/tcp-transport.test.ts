import { complies } from './compliance.js'
import { TcpWorld } from './tcp-fixture.js'

complies('tcp', async () => new TcpWorld())
