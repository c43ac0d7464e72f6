package stomp

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/protocols/flow"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// errorFrame is an error in the form of an ERROR frame. The messages are RabbitMQ's, because applications match them.
type errorFrame struct {
	message string // the header message
	detail  string // the body
	receipt string // the receipt that the failed frame has asked for, or ""
	fatal   bool   // the connection ends
	cause   error  // may be nil
}

func (e *errorFrame) Error() string { return e.message + ": " + strings.TrimSpace(e.detail) }
func (e *errorFrame) Unwrap() error { return e.cause }

// badRequest returns the error for a frame with a wrong command or header. As in RabbitMQ, the connection stays open.
func badRequest(message, format string, args ...any) *errorFrame {
	return &errorFrame{message: message, detail: fmt.Sprintf(format, args...)}
}

// violation returns the error for input after which the connection cannot continue.
func violation(message, format string, args ...any) *errorFrame {
	return &errorFrame{message: message, detail: fmt.Sprintf(format, args...), fatal: true, cause: clientevent.ErrProtocol}
}

// fatal makes err end the connection, even if it is a badRequest.
func fatal(err error) error {
	if e, ok := errors.AsType[*errorFrame](err); ok && !e.fatal {
		e.fatal = true
	}
	return err
}

// errorNames maps the kernel's error codes to RabbitMQ's names. Any other code becomes precondition_failed.
var errorNames = map[kernel.Code]string{
	kernel.CodeNotFound:       "not_found",
	kernel.CodeDropped:        "not_found",
	kernel.CodeAccessRefused:  "access_refused",
	kernel.CodeNotAllowed:     "access_refused",
	kernel.CodeLocked:         "resource_locked",
	kernel.CodeNotImplemented: "not_implemented",
	kernel.CodeInternal:       "internal_error",
	kernel.CodeUnavailable:    "internal_error",
	kernel.CodeUnknown:        "internal_error",
}

// asErrorFrame converts an error of this package, of package flow or of the kernel. Those of the last two are fatal.
func asErrorFrame(err error) *errorFrame {
	if e, ok := errors.AsType[*errorFrame](err); ok {
		return e
	}

	name := cmp.Or(errorNames[kernel.CodeOf(err)], "precondition_failed")
	if isForced(err) {
		name = "connection_forced"
	}
	return &errorFrame{message: name, detail: strings.ToUpper(name) + " - " + err.Error() + "\n", fatal: true, cause: err}
}

func isForced(err error) bool {
	_, ok := errors.AsType[flow.ForcedClose](err)
	return ok
}

// encode returns the frame. more holds pairs of the names and values of further headers.
func (e *errorFrame) encode(more ...string) []byte {
	headers := []string{"message", e.message, "content-type", "text/plain", "version", strings.Join(versions, ",")}
	if e.receipt != "" {
		headers = append(headers, "receipt-id", e.receipt)
	}
	return wire.AppendFrame(nil, "ERROR", e.detail, append(headers, more...)...)
}

// report handles the result of a frame. It records a refusal, and sends it to the client if the connection can continue.
// Otherwise it returns the error that ends the connection.
func (c *conn) report(f *wire.Frame, err error) error {
	if err == nil {
		return nil
	}
	if reported, ok := errors.AsType[reportedError](err); ok {
		return reported
	}
	_, isOwn := errors.AsType[*errorFrame](err)
	if _, isKernel := errors.AsType[*kernel.Error](err); !isOwn && !isKernel {
		return err // the connection has ended for a reason that does not concern f
	}

	c.In.Burst.End()
	c.recordRefusal(f, err)
	if c.CloseIfUnanswered(err) {
		return reportedError{err}
	}

	e := asErrorFrame(err)
	e.receipt = f.Get("receipt")
	if e.fatal {
		return reportedError{e}
	}
	c.Out.Send(e.encode())
	c.Out.WaitDrained() // the answer can be much larger than the frame
	return nil
}

// reportedError is a fatal error that has been attributed to its frame. A held SEND can fail while a later frame is being
// handled, and its error then passes through report again.
type reportedError struct{ error }

func (e reportedError) Unwrap() error { return e.error }

func (c *conn) recordRefusal(f *wire.Frame, err error) {
	switch f.Command {
	case "SEND":
		c.Record(clientevent.PublishRefused, err.Error(), err)
		if !isConfirmed(f) {
			c.CountDiscard(err)
		}
	case "SUBSCRIBE":
		c.Record(clientevent.SubscribeRefused, err.Error(), err)
	default:
		c.Record(clientevent.RequestRefused, err.Error(), err)
	}
}

// CloseFrames implements flow.Adapter. A shutdown does not answer a pending login, which the client would take for a
// refusal.
func (c *conn) CloseFrames(failure error) []byte {
	if failure == nil || (isForced(failure) && !c.connected.Load()) {
		return nil
	}
	return asErrorFrame(failure).encode()
}

// IsViolation implements flow.Adapter.
func (c *conn) IsViolation(err error) bool { return errors.Is(err, clientevent.ErrProtocol) }
