package catalog

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestSwitchIsEitherHandedOverOrCanceled(t *testing.T) {
	write := PutValue{Key: "k", Value: []byte("v")}
	ok := kernel.CodeOf(nil)

	s := &State{}
	for i, step := range []struct {
		op   Op
		want kernel.Code
	}{
		{Switch{1, SwitchHandedOver}.Op(), kernel.CodePrecondition},
		{Switch{1, SwitchSealed}.Op(), ok},
		{write, kernel.CodeUnavailable},
		{RegisterProcess{Node: "a"}, ok},
		{Switch{2, SwitchSealed}.Op(), kernel.CodePrecondition},
		{Switch{1, SwitchCanceled}.Op(), ok},
		{Switch{1, SwitchHandedOver}.Op(), kernel.CodePrecondition},
		{Switch{1, SwitchSealed}.Op(), kernel.CodePrecondition},
		{write, ok},
		{Switch{2, SwitchSealed}.Op(), ok},
		{Switch{1, SwitchHandedOver}.Op(), kernel.CodePrecondition},
		{Switch{2, SwitchHandedOver}.Op(), ok},
		{Switch{2, SwitchHandedOver}.Op(), ok},
		{Switch{2, SwitchCanceled}.Op(), kernel.CodePrecondition},
		{PutValue{Key: "k"}, kernel.CodeUnavailable},
		{ForgetNodes{}, ok},
		{write, ok},
	} {
		next, _, err := (&Command{Ops: []Op{step.op}}).Apply(s, 1)
		if got := kernel.CodeOf(err); got != step.want {
			t.Fatalf("step %d after %+v: error = %v, want the code %v", i, s.LastSwitch(), err, step.want)
		}
		s = next
	}
}

func TestOnlyTheCommandThatEndsASwitchMayRemoveTheStandby(t *testing.T) {
	add, drop := PutNode{Node{ID: "9", Raft: "9-standby"}}, DropNode{ID: "9"}
	sealed, _, err := (&Command{Ops: []Op{add, Switch{1, SwitchSealed}.Op()}}).Apply(&State{}, 1)
	if err != nil {
		t.Fatal(err)
	}

	if _, _, err := (&Command{Ops: []Op{drop}}).Apply(sealed, 1); kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("removal during the switch: error = %v, want CodeUnavailable", err)
	}

	lifted, _, err := (&Command{Ops: []Op{Switch{1, SwitchLifted}.Op(), drop}}).Apply(sealed, 1)
	if err != nil || lifted.LastSwitch().Active() || !lifted.Removed("9-standby") {
		t.Errorf("removal with the lift: error = %v, switch = %+v; want no error, no switch and no standby", err, lifted.LastSwitch())
	}
}
