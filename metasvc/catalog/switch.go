package catalog

import (
	"encoding/json"

	"github.com/trivium-mq/trivium/kernel"
)

// switchKey is the key of the catalog value that holds the last Switch as JSON.
const switchKey = "switch"

// SwitchPhase is the state of a Switch.
type SwitchPhase string

// A switch begins as SwitchSealed. It then becomes either SwitchHandedOver or SwitchCanceled, whichever is committed first.
const (
	SwitchSealed     SwitchPhase = "sealed"      // the cluster accepts no writes
	SwitchHandedOver SwitchPhase = "handed over" // it still accepts none, and the standby may replace it
	SwitchCanceled   SwitchPhase = "canceled"
	SwitchLifted     SwitchPhase = "lifted" // an operator has ended it, even after the handover
)

// Switch is a planned switch from the cluster to its standby; see kernel/node/standby/DESIGN.md.
type Switch struct {
	Number uint64      `json:"number"` // counts the switches from 1
	Phase  SwitchPhase `json:"phase"`
}

// Active reports whether the switch forbids writes.
func (w Switch) Active() bool { return w.Phase == SwitchSealed || w.Phase == SwitchHandedOver }

// Op returns the op that makes w the last switch. A command with it fails with CodePrecondition unless w may follow the
// stored one, or equals it.
func (w Switch) Op() PutValue {
	value, _ := json.Marshal(w) // a number and a string
	return PutValue{Key: switchKey, Value: value}
}

func (w Switch) mayFollow(last Switch) bool {
	switch {
	case w == last:
		return true
	case w.Phase == SwitchSealed:
		return w.Number == last.Number+1 && !last.Active()
	case w.Phase == SwitchLifted:
		return w.Number == last.Number
	}

	decides := w.Phase == SwitchHandedOver || w.Phase == SwitchCanceled
	return decides && w.Number == last.Number && last.Phase == SwitchSealed
}

// LastSwitch returns the latest switch, which is zero if there was none.
func (s *State) LastSwitch() Switch {
	if value, ok := s.Value(switchKey); ok {
		return decodeSwitch(value)
	}
	return Switch{}
}

func decodeSwitch(value []byte) (w Switch) {
	_ = json.Unmarshal(value, &w) // Switch.Op wrote it
	return w
}

func (s *State) endSwitch() {
	if last := s.LastSwitch(); last.Active() {
		s.values = s.values.Put(switchKey, Switch{last.Number, SwitchLifted}.Op().Value)
	}
}

var errSealed = kernel.NewError(kernel.CodeUnavailable, "the cluster is switching to its standby, and accepts no changes")

// checkSwitch returns an error if a command breaks the rules of a switch. While one is active, only the records of
// nodes and processes may change. A promotion drops those anyway. The command that ends a switch may go on to other changes.
func (s *State) checkSwitch(ops []Op) error {
	last := s.LastSwitch()
	for _, op := range ops {
		allowed := !last.Active()
		switch op := op.(type) {
		case ForgetNodes:
			return nil
		case PutNode, RegisterProcess, FenceProcess, EndProcess, EndCrashedProcess:
			allowed = true
		case PutValue:
			if op.Key == switchKey {
				next := decodeSwitch(op.Value)
				if !next.mayFollow(last) {
					return kernel.NewError(kernel.CodePrecondition, "the switch is already %s", last.Phase)
				}
				last = next
			}
			isBarrier := op.Value == nil && !s.values.Has(op.Key)
			allowed = allowed || isBarrier || op.Key == switchKey
		}

		if !allowed {
			return errSealed
		}
	}
	return nil
}
