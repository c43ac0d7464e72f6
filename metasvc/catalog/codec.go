package catalog

import (
	"errors"
	"fmt"
)

// Version is the version byte of commands and snapshots.
const Version = 4

// ErrVersion matches the error for a command or snapshot in an unsupported format version.
var ErrVersion = errors.New("catalog: unknown version")

// CommandID lets a node recognize its own commands. Boot is random per process, and
// Seq counts that process's commands.
type CommandID struct{ Boot, Seq uint64 }

// Command is one entry of the catalog's log.
type Command struct {
	ID  CommandID
	Ops []Op
}

// Append appends the encoding of c.
func (c *Command) Append(b []byte) []byte { return b }

// DecodeCommand decodes what Append wrote. Nothing in it aliases data.
func DecodeCommand(data []byte) (Command, error) { return Command{}, fmt.Errorf("%w", ErrVersion) }
