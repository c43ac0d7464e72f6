package command

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// InterruptedError is the error of a command that a signal has ended. It says what becomes of the command's work.
type InterruptedError struct{ Err error }

func (e InterruptedError) Error() string { return e.Err.Error() }

// CatchInterrupt returns a context that ends at the first SIGINT or SIGTERM. The second one kills the process.
func CatchInterrupt(ctx context.Context) (_ context.Context, stop func()) {
	ctx, stop = signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}
