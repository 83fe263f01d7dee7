/** The root component: identifies the caller, then shows the sign-in form or the console. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { getCredential, setCredential } from '../api/credential.js'
import { type Poll, refreshAll, useFailure, usePoll } from '../api/use-poll.js'
import { Loaded, useBlockingOutage } from '../ui/loaded.js'
import { OutageNotice } from '../ui/outage-notice.js'
import { Runbook } from '../views/runbook/runbook.js'
import { forgetFilters } from './filters.js'
import { type Identity, IdentityContext } from './identity.js'
import { href, useRoute } from './route.js'
import { Shell } from './shell.js'
import { SignIn } from './sign-in.js'
import { OutageContext, useEnd, useOutage } from './use-outage.js'

const IDENTITY_INTERVAL_MS = 10_000

export function App(): JSX.Element {
  // A new key discards everything that was read with the previous credential.
  const [generation, setGeneration] = useState(0)
  const changeCredential = (credential: string | null): void => {
    setCredential(credential)
    forgetFilters()
    setGeneration(generation + 1)
  }
  return <Session key={generation} changeCredential={changeCredential} />
}

function Session({ changeCredential }: { changeCredential: (credential: string | null) => void }): JSX.Element {
  const poll = usePoll<Identity>('access/whoami', { intervalMs: IDENTITY_INTERVAL_MS })
  const failure = useFailure()
  const outage = useOutage(failure)
  const rejected = failure?.status === 401
  useEffect(() => {
    if (rejected) refreshAll()
  }, [rejected])
  useEnd(outage?.blocksReads === true, refreshAll)
  return (
    <OutageContext.Provider value={outage}>
      {poll.data === undefined ? (
        <Unidentified poll={poll} changeCredential={changeCredential} />
      ) : (
        <IdentityContext.Provider value={poll.data}>
          <Shell identity={poll.data} onSignOut={() => changeCredential(null)} />
        </IdentityContext.Provider>
      )}
    </OutageContext.Provider>
  )
}

interface UnidentifiedProps {
  readonly poll: Poll<Identity>
  readonly changeCredential: (credential: string | null) => void
}

/** What is shown until the member has identified the caller. It needs a quorum to reject a key that it does not know. */
function Unidentified({ poll, changeCredential }: UnidentifiedProps): JSX.Element {
  const { section, params } = useRoute()
  const outage = useBlockingOutage(poll)
  if (section === 'runbook')
    return (
      <main class="standalone">
        <a href={href('overview')}>← Console</a>
        <Runbook params={params} />
      </main>
    )
  if (poll.error?.status === 401) return <SignIn rejection={poll.error} onSubmit={changeCredential} />
  if (outage === undefined) return <Loaded poll={poll}>{() => null}</Loaded>
  return (
    <main class="sign-in">
      <div class="card">
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Waiting for the cluster</h1>
        <p class="muted">{location.host}</p>
        <OutageNotice>Retrying.</OutageNotice>
        {getCredential() !== null && (
          <>
            <p class="muted">Your credential cannot be checked yet. A key that this member knows needs no quorum.</p>
            <button type="button" onClick={() => changeCredential(null)}>
              Use another credential
            </button>
          </>
        )}
      </div>
    </main>
  )
}
