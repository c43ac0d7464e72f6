package kernel_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

func TestCauseIdentifiesAnErrorOfAnotherNodeWhateverItsText(t *testing.T) {
	reworded := &kernel.Error{Code: kernel.CodeLimit, Cause: kernel.CauseQueueFull, Name: "orders", Detail: "other words"}

	received := kernelpb.NewError(fmt.Errorf("publish: %w", reworded)).Err()

	if got := kernel.CauseOf(received); got != kernel.CauseQueueFull {
		t.Errorf("cause: got %d, want %d", got, kernel.CauseQueueFull)
	}
	if !errors.Is(received, kernel.ErrQueueFull) || errors.Is(received, kernel.ErrBusy) {
		t.Errorf("got %+v, want an error that matches ErrQueueFull, and not ErrBusy", received)
	}
}

func TestTextAloneDoesNotMatchAnErrorWithACause(t *testing.T) {
	sameText := *kernel.ErrQueueFull
	sameText.Cause = kernel.NoCause

	if errors.Is(&sameText, kernel.ErrQueueFull) {
		t.Errorf("got a match of %+v with ErrQueueFull, want none", sameText)
	}
}

func TestErrorWithoutACauseMatchesOnlyItself(t *testing.T) {
	target := kernel.NewError(kernel.CodeUnavailable, "no leader")
	sameText := *target

	if errors.Is(&sameText, target) {
		t.Errorf("got a match of %+v by its text, want none", sameText)
	}
	if wrapped := fmt.Errorf("publish: %w", target); !errors.Is(wrapped, target) {
		t.Errorf("got no match of %q with the error that it wraps, want one", wrapped)
	}
}
