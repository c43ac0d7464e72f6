package harness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Memory returns the current resident memory and its peak since Run or ResetPeak, in
// bytes. ok is false if the OS does not report them.
func (b *Broker) Memory() (now, peak int64, ok bool) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.PID()))
	if err != nil {
		return 0, 0, false
	}
	field := func(name string) (v int64) {
		_, rest, _ := strings.Cut(string(status), "\n"+name+":")
		words := strings.Fields(rest)
		if len(words) == 0 {
			return 0
		}
		v, _ = strconv.ParseInt(words[0], 10, 64) // 0 means unavailable
		return v << 10
	}
	now, peak = field("VmRSS"), field("VmHWM")
	return now, peak, now > 0 && peak > 0
}

// ResetPeak resets the peak resident memory to the current value.
func (b *Broker) ResetPeak() {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", b.PID()), []byte("5"), 0) // on failure the peak since Run remains
}
