//go:build faults

package server

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// A build with the faults tag is for tests only. It reads commands that inject file and
// clock faults from the Unix socket named by this environment variable. Each command is a
// line of JSON; the reply is a line with "ok" or an error.
const faultsVariable = "FAULTY_TRIVIUM"

// faultCommand is one command. Rules accumulate until Clear is set.
type faultCommand struct {
	Clear bool          `json:"clear"`
	Op    string        `json:"op"`    // sync, write, ...: adds a rule
	Name  string        `json:"name"`  // see vfstest.Rule
	After int           `json:"after"` // see vfstest.Rule
	Times int           `json:"times"` // see vfstest.Rule
	Error string        `json:"error"` // EIO, ENOSPC or empty
	Delay time.Duration `json:"delay"` // nanoseconds
	Full  bool          `json:"full"`  // report no free disk space
	Step  time.Duration `json:"step"`  // clock offset; needs the steps build tag
	Clock bool          `json:"clock"` // apply Step, even if it is 0
}

var faultOps = map[string]vfstest.Op{
	"create":      vfstest.OpCreate,
	"open":        vfstest.OpOpen,
	"read":        vfstest.OpRead,
	"write":       vfstest.OpWrite,
	"sync":        vfstest.OpSync,
	"truncate":    vfstest.OpTruncate,
	"preallocate": vfstest.OpPreallocate,
	"remove":      vfstest.OpRemove,
	"rename":      vfstest.OpRename,
	"syncdir":     vfstest.OpSyncDir,
}

var faultErrors = map[string]error{"": nil, "EIO": syscall.EIO, "ENOSPC": fmt.Errorf("%w: %w", vfs.ErrNoSpace, syscall.ENOSPC)}

// setClock offsets the process's clock. It is nil without the steps build tag.
var setClock func(time.Duration)

func init() {
	path := os.Getenv(faultsVariable)
	if path == "" {
		return
	}

	_ = os.Remove(path) // left by a previous process
	l, err := net.Listen("unix", path)
	if err != nil {
		fmt.Fprintln(os.Stderr, "faults:", err)
		os.Exit(exitFaults)
	}

	go func() { // lives as long as the process
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serveFaultCommands(c)
		}
	}()
}

// exitFaults is the exit code when the command socket cannot be opened.
const exitFaults = 3

func serveFaultCommands(c net.Conn) {
	defer c.Close()
	lines := bufio.NewScanner(c)
	for lines.Scan() {
		answer := "ok"
		if err := applyFault(lines.Bytes()); err != nil {
			answer = err.Error()
		}
		if _, err := fmt.Fprintln(c, answer); err != nil {
			return
		}
	}
}

func applyFault(line []byte) error {
	var o faultCommand
	if err := json.Unmarshal(line, &o); err != nil {
		return err
	}

	if o.Clear {
		faultyFS.Clear()
	}
	if o.Full {
		faultyFS.SetFull()
	}
	if o.Clock {
		if setClock == nil {
			return fmt.Errorf("this build cannot offset its clock")
		}
		setClock(o.Step)
	}

	if o.Op == "" {
		return nil
	}
	op, known := faultOps[o.Op]
	broken, named := faultErrors[o.Error]
	if !known || !named {
		return fmt.Errorf("unknown operation %q or error %q", o.Op, o.Error)
	}
	faultyFS.Add(vfstest.Rule{Op: op, Name: o.Name, After: o.After, Times: o.Times, Err: broken, Delay: o.Delay})
	return nil
}

// faultyFS injects errors into the process's file operations. With FAULTY_TRIVIUM_LOSE
// set, unsynced writes stay in memory, so that a kill simulates a power loss.
var faultyFS = func() *vfstest.Fault {
	base := vfs.OS()
	if os.Getenv("FAULTY_TRIVIUM_LOSE") != "" {
		base = vfstest.NewUnsynced(base)
	}
	f := vfstest.NewFault(base)
	vfs.Injected = f
	return f
}()
