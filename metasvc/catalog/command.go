package catalog

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/catalogpb"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Version is the version byte of commands and snapshots.
const Version = 4

// ErrVersion matches the error for a command or snapshot in an unsupported format version.
var ErrVersion = errors.New("catalog: unknown version")

// CommandID lets a node recognize its own commands. Boot is random per process, and Seq
// counts that process's commands.
type CommandID struct{ Boot, Seq uint64 }

// Command is one entry of the catalog's log.
type Command struct {
	ID     CommandID // given by the leader that proposes it
	Origin CommandID // given by the node that requested it, or zero
	// Term, unless 0, is the only Raft term in which the command may be logged.
	Term uint64
	Ops  []Op
}

// Apply applies a command that was logged in the given term. See State.Apply.
func (c *Command) Apply(s *State, term uint64) (*State, Result, error) {
	if c.Term != 0 && c.Term != term {
		return s, Result{Revision: s.revision}, kernel.NewError(kernel.CodeUnavailable, "the catalog's leader has changed")
	}
	if err := s.checkSwitch(c.Ops); err != nil {
		return s, Result{Revision: s.revision}, err
	}
	return s.Apply(c.Ops)
}

// Append appends the encoding of c: the version byte and a catalogpb.Command.
func (c *Command) Append(b []byte) []byte {
	// Marshaling cannot fail, because the schema has no string fields.
	b, _ = proto.MarshalOptions{}.MarshalAppend(append(b, Version), &catalogpb.Command{
		Boot:       c.ID.Boot,
		Seq:        c.ID.Seq,
		OriginBoot: c.Origin.Boot,
		OriginSeq:  c.Origin.Seq,
		Term:       c.Term,
		Ops:        convert(c.Ops, encodeOp),
	})
	return b
}

// DecodeCommand decodes what Append wrote. Nothing in it aliases data.
func DecodeCommand(data []byte) (Command, error) {
	if len(data) == 0 {
		return Command{}, fmt.Errorf("catalog command: %w: no data", codec.ErrCorrupt)
	}
	if data[0] != Version {
		return Command{}, fmt.Errorf("%w %d of a command", ErrVersion, data[0])
	}

	var m catalogpb.Command
	if err := kernelpb.UnmarshalKnown(data[1:], &m); errors.Is(err, kernelpb.ErrUnknownField) {
		return Command{}, fmt.Errorf("%w of a command: %w", ErrVersion, err)
	} else if err != nil {
		return Command{}, fmt.Errorf("catalog command: %w: %w", codec.ErrCorrupt, err)
	}

	c := Command{
		ID:     CommandID{m.Boot, m.Seq},
		Origin: CommandID{m.OriginBoot, m.OriginSeq},
		Term:   m.Term,
		Ops:    convert(m.Ops, decodeOp),
	}
	for i, op := range c.Ops {
		if op == nil {
			return Command{}, fmt.Errorf("%w of op %d of a command", ErrVersion, i)
		}
	}
	return c, nil
}
