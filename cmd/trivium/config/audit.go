package config

import (
	"os"

	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// Values of audit.output that are not files.
const (
	AuditToLog    = "log"
	AuditToStdout = "stdout"
	AuditToStderr = "stderr"
)

// Audit configures the audit log.
type Audit struct {
	Output   string   `key:"output" default:"log" about:"''destination'' of the audit log: a file, stdout or stderr for JSON lines, or log for the node's log"`
	Events   []string `key:"events" about:"''events'' that are audited, out of change, export, browse, declare, login, login_failed and denial; empty = all, or the first three if audit.output is log"`
	MaxSize  Bytes    `key:"max_size" default:"100MiB" min:"1MiB" max:"1TiB" about:"size at which the audit file is rotated, rounded down to MiB"`
	MaxFiles int      `key:"max_files" default:"10" min:"1" max:"100000" about:"number of rotated audit files that are kept"`
}

// Selected returns the events that are audited.
func (a *Audit) Selected() []audit.Event {
	var events []audit.Event
	for _, name := range a.Events {
		if e, ok := audit.ParseEvent(name); ok {
			events = append(events, e)
		}
	}
	switch {
	case events != nil:
		return events
	case a.Output == AuditToLog: // the node's log already has failed logins and denials
		return []audit.Event{audit.Change, audit.Export, audit.Browse}
	}
	return audit.Events()
}

func (a *Audit) check(p *problems) {
	for _, name := range a.Events {
		if _, ok := audit.ParseEvent(name); !ok {
			p.add("audit.events", "%q is not one of %v", name, audit.Events())
		}
	}
	switch a.Output {
	case AuditToLog, AuditToStdout, AuditToStderr:
	case "", off:
		p.add("audit.output", "must be a file, stdout, stderr or log")
	default:
		// Rotation would rename a device or a link such as /dev/stdout.
		if info, err := os.Lstat(a.Output); err == nil && !info.Mode().IsRegular() {
			p.add("audit.output", "%s is not a regular file; for a stream, use stdout or stderr", a.Output)
		}
	}
}
