#!/usr/bin/env node
// A wrapper, because npm links executables at install time, before the build has created dist/.
import '../dist/cli/main.js'
