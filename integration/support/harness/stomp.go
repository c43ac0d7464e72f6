package harness

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// stompFlag turns on the STOMP listener, which is off by default.
const stompFlag = "--stomp-listen"

// StartSTOMP is like Start, but also turns on the STOMP listener.
func StartSTOMP(t testing.TB, args ...string) *Broker {
	t.Helper()
	return Start(t, append([]string{stompFlag, ports.Address(t)}, args...)...)
}

// stompAddress returns the address of the STOMP listener that args turn on, or "".
func stompAddress(args []string) string {
	if i := slices.Index(args, stompFlag); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

// OpenSTOMPPage runs a script that imports @stomp/stompjs in Chromium, as a page of the given origin, until the test ends.
// The output of the process is the page's console.
func OpenSTOMPPage(t testing.TB, origin, script string) *Process {
	t.Helper()
	NeedProgram(t, "chromium")
	NeedNode(t, "playwright-core")
	NeedNode(t, "@stomp/stompjs")

	p := &Process{Argv: []string{"node", "stomp_page.js", origin, script}, WorkDir: clientsDir(t), Ready: func() bool { return true }}
	p.KillOnCleanup(t) // Chromium exits when its pipe to the process closes
	Must(t, p.Start())
	return p
}
