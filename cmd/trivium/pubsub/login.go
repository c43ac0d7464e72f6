package pubsub

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	amqp "github.com/rabbitmq/amqp091-go"
)

// ErrUnanswered describes a login that a broker could not decide, which it shows by closing the connection.
var ErrUnanswered = errors.New("the broker closed the connection without an answer; " +
	"it may not be ready, or its login service may be unavailable, or the port may be that of another protocol")

// loginError returns the error to report for a failed login. If the broker has only closed the connection, that is a
// DialError. The libraries would guess that the password is wrong, or say no more than "EOF".
func loginError(err error) error {
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
	if e, ok := errors.AsType[*amqp.Error](err); ok { // a refusal is a connection.close of the server
		isClosed = e == amqp.ErrCredentials || e == amqp.ErrVhost || e == amqp.ErrClosed || (e.Code == amqp.FrameError && !e.Server)
	}

	if isClosed {
		return DialError{fmt.Errorf("log in: %w", ErrUnanswered)}
	}
	return fmt.Errorf("log in: %w", err)
}

// explicitRefusal is a SASL mechanism that makes the broker refuse a login with connection.close. By default a broker only
// closes the socket, as it does if it cannot decide.
type explicitRefusal struct {
	amqp.Authentication
	properties amqp.Table // amqp.Config.Properties
}

// Response implements amqp.Authentication. The library has no option for the capability. It replaces the capabilities in
// the properties, then calls Response, and then sends both.
func (a explicitRefusal) Response() string {
	if capabilities, ok := a.properties["capabilities"].(amqp.Table); ok {
		capabilities["authentication_failure_close"] = true
	}
	return a.Authentication.Response()
}
