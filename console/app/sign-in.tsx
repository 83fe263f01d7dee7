/** The sign-in page. */

import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { getCredential } from '../api/credential.js'
import type { ApiError } from '../api/request.js'
import { Notice } from '../ui/notice.js'
import { OutageNotice } from '../ui/outage-notice.js'

interface Props {
  readonly rejection: ApiError
  readonly onSubmit: (credential: string) => void
}

/** Asks for an API key or JWT. The field has no name, so no form submission could put it in a URL. */
export function SignIn({ rejection, onSubmit }: Props): JSX.Element {
  const input = useRef<HTMLInputElement>(null)
  const [problem, setProblem] = useState(getCredential() === null ? null : `Not signed in: ${rejection.message}.`)
  useEffect(() => {
    document.title = `${location.host} · Sign in · Leasehold`
    input.current?.focus()
  }, [])
  const submit = (event: Event): void => {
    event.preventDefault()
    const credential = input.current!.value.trim().replace(/^Bearer +/i, '')
    if (/^[\x21-\x7e]+$/.test(credential)) onSubmit(credential)
    else setProblem('An API key or JWT has no spaces or non-ASCII characters. Paste it again.')
  }
  return (
    <main class="sign-in">
      <form class="card" onSubmit={submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to Leasehold</h1>
        {/* The cluster's name is only for those who have signed in. */}
        <p class="muted">{location.host}</p>
        <OutageNotice>Retrying.</OutageNotice>
        <label class="field">
          <span>API key or JWT</span>
          <input ref={input} type="password" autocomplete="off" required />
        </label>
        {problem !== null && (
          <Notice tone="bad" runbook={null}>
            {problem}
          </Notice>
        )}
        <button type="submit" class="primary">
          Sign in
        </button>
        <p class="muted">
          It is kept only in this tab. To get a key, ask an administrator to run{' '}
          <code>leasehold access key create</code>.
        </p>
      </form>
    </main>
  )
}
