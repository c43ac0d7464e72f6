package collector

import (
	"os"
	"runtime/debug"
)

// commandLimit is the memory in bytes that suffices for a command that passes on messages of the largest size.
const commandLimit = 100 << 20

// LimitCommand makes the collector work harder before the process exceeds commandLimit. A command that holds a few large
// messages would otherwise take twice as much. It does nothing if the user has set GOMEMLIMIT.
func LimitCommand() {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(commandLimit)
	}
}
