//go:build faults && steps

package server

import "time"

// The steps tag requires a patched time package with TriviumStep, which
// integration/support/harness supplies at build time.
func init() { setClock = time.TriviumStep }
