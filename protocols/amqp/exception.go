package amqp

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// exception is an error reported to the client (specification section 4.8.1). A soft
// code closes the channel; a hard code closes the connection.
type exception struct {
	code  wire.Code
	text  string  // the part of the reply text after the name of code
	id    wire.ID // the failed method, or 0
	cause error   // the kernel's error, or nil
}

// Error returns the reply text.
func (e *exception) Error() string { return e.code.String() + " - " + e.text }

var sprintf = fmt.Sprintf

func exceptionf(code wire.Code, format string, args ...any) *exception {
	return &exception{code: code, text: fmt.Sprintf(format, args...)}
}

// replyCodes maps kernel error codes to AMQP reply codes.
var replyCodes = [...]wire.Code{
	kernel.CodeInternal:       wire.InternalError,
	kernel.CodeNotFound:       wire.NotFound,
	kernel.CodeExists:         wire.PreconditionFailed,
	kernel.CodeAccessRefused:  wire.AccessRefused,
	kernel.CodeLocked:         wire.ResourceLocked,
	kernel.CodePrecondition:   wire.PreconditionFailed,
	kernel.CodeInvalidName:    wire.PreconditionFailed,
	kernel.CodeInvalid:        wire.PreconditionFailed,
	kernel.CodeNotAllowed:     wire.AccessRefused,
	kernel.CodeNotImplemented: wire.NotImplemented,
	kernel.CodeTooLarge:       wire.PreconditionFailed,
	kernel.CodeCorrupt:        wire.InternalError,
	kernel.CodeLimit:          wire.PreconditionFailed,
	kernel.CodeUnavailable:    wire.InternalError,
	kernel.CodeUnknown:        wire.InternalError,
	kernel.CodeOutOfRange:     wire.PreconditionFailed,
	kernel.CodeSequenceGap:    wire.PreconditionFailed,
	kernel.CodeFenced:         wire.InternalError,
	kernel.CodeTimeout:        wire.PreconditionFailed,
	kernel.CodeDropped:        wire.NotFound,
	// RabbitMQ has no code for this case, because it never rejects declarations during an alarm.
	kernel.CodePressure: wire.PreconditionFailed,
}

// fromKernelError converts a kernel error to an exception. A detail that already names
// the object is used unchanged.
func fromKernelError(vhost string, err error) *exception {
	e := translateKernelError(vhost, err)
	e.cause = err
	return e
}

func translateKernelError(vhost string, err error) *exception {
	e, ok := errors.AsType[*kernel.Error](err)
	if !ok {
		return exceptionf(wire.InternalError, "%v", err)
	}

	code := wire.InternalError
	if int(e.Code) < len(replyCodes) {
		code = replyCodes[e.Code]
	}
	switch {
	case e.Code == kernel.CodeLocked && e.Detail != "":
		return exceptionf(code, "%s.", e.Detail) // RabbitMQ's text ends with a period
	case e.Detail != "" && (e.Name == "" || strings.Contains(e.Detail, "'"+e.Name+"'")):
		return exceptionf(code, "%s", e.Detail)
	case e.Code == kernel.CodeNotFound || e.Code == kernel.CodeDropped:
		return exceptionf(code, "no %s '%s' in vhost '%s'", e.Object, e.Name, vhost)
	case e.Detail == "":
		return exceptionf(code, "%s '%s' in vhost '%s'", e.Object, e.Name, vhost)
	default:
		return exceptionf(code, "%s '%s' in vhost '%s': %s", e.Object, e.Name, vhost, e.Detail)
	}
}
