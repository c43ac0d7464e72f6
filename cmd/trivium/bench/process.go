package bench

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// clockTick is USER_HZ, which Linux fixes at 100 for /proc.
const clockTick = 10 * time.Millisecond

// cpuTime returns the CPU time used so far by a process and its threads. pid 0
// gives 0.
func cpuTime(pid int) (time.Duration, error) {
	if pid == 0 {
		return 0, nil
	}

	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("read CPU time: %w", err)
	}

	// The second field is the name in parentheses, which may itself contain blanks and parentheses.
	nameEnd := bytes.LastIndexByte(raw, ')')
	fields := strings.Fields(string(raw[nameEnd+1:]))
	if nameEnd < 0 || len(fields) < 13 {
		return 0, fmt.Errorf("read CPU time of process %d: unexpected format", pid)
	}

	// These are utime and stime, fields 14 and 15 in proc(5).
	user, err1 := strconv.ParseInt(fields[11], 10, 64)
	sys, err2 := strconv.ParseInt(fields[12], 10, 64)
	if err1 != nil || err2 != nil {
		return 0, fmt.Errorf("read CPU time of process %d: unexpected format", pid)
	}
	return time.Duration(user+sys) * clockTick, nil
}
