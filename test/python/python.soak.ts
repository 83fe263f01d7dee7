/** Runs all of the Python client's tests on the newest Python that it supports. */
import t from '#tap'
import { pinnedPython } from './python.js'
import { runUnitTests } from './python-unit-tests.js'

const python = pinnedPython('frameworks')
const { skip } = python
await t.test('the unit tests pass on the newest Python', { skip }, (t) =>
  runUnitTests(t, python, ['discover', '-s', 'tests']),
)
