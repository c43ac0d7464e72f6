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
