package kernel

import (
	"errors"
	"fmt"
	"testing"
)

func TestErrorsMatchByCauseAndNeverByText(t *testing.T) {
	plain := NewError(CodeUnavailable, "no leader")
	reworded := &Error{Code: CodeLimit, Cause: CauseQueueFull, Name: "jobs", Detail: "the words of another version"}

	for name, c := range map[string]struct {
		err, target error
		want        bool
	}{
		"the same error":         {fmt.Errorf("publish: %w", plain), plain, true},
		"the same text":          {NewError(CodeUnavailable, "no leader"), plain, false},
		"the same cause":         {reworded, ErrQueueFull, true},
		"another cause":          {reworded, ErrBusy, false},
		"the code without cause": {NewError(CodeLimit, "%s", ErrBusy.Detail), ErrBusy, false},
	} {
		if got := errors.Is(c.err, c.target); got != c.want {
			t.Errorf("errors.Is with %s: got %v, want %v", name, got, c.want)
		}
	}
}
