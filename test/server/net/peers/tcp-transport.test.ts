import { testTransportContract } from './compliance.js'
import { TcpFixture } from './tcp-fixture.js'

testTransportContract('tcp', async () => new TcpFixture())
