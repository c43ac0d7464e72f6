package mqtt

import (
	"errors"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// reasonOf maps kernel errors to reason codes.
func reasonOf(err error) wire.Code {
	switch kernel.CodeOf(err) {
	case kernel.CodeAccessRefused, kernel.CodeLocked, kernel.CodeNotAllowed:
		return wire.NotAuthorized
	case kernel.CodeTooLarge:
		return wire.ImplementationError // PUBACK and SUBACK have no 0x95
	case kernel.CodeLimit, kernel.CodePressure, kernel.CodeUnavailable:
		return wire.QuotaExceeded
	case kernel.CodeInvalidName:
		return wire.TopicNameInvalid
	case kernel.CodeNotImplemented, kernel.CodeInvalid, kernel.CodePrecondition:
		return wire.ImplementationError
	default:
		return wire.UnspecifiedError
	}
}

// subscribeReason maps a kernel error to a reason code for SUBACK.
func subscribeReason(err error) wire.Code {
	if c := reasonOf(err); c != wire.TopicNameInvalid {
		return c
	}
	return wire.TopicFilterInvalid
}

// commitReason returns the reason code of the DISCONNECT after a failed commit of QoS 2 state. A leader change gives
// the same code whether or not the outcome of the commit is known, because the client resumes the exchange in both
// cases.
func commitReason(err error) wire.Code {
	if kernel.CodeOf(err) == kernel.CodeUnavailable {
		return wire.UnspecifiedError
	}
	return reasonOf(err)
}

// connectReason maps a kernel error to a reason code for CONNACK.
func connectReason(err error) wire.Code {
	switch kernel.CodeOf(err) {
	case kernel.CodeAccessRefused, kernel.CodeNotAllowed:
		return wire.NotAuthorized
	case kernel.CodeNotFound: // unknown tenant; RabbitMQ uses the same code
		return wire.BadCredentials
	case kernel.CodeInvalidName, kernel.CodeLocked: // CodeLocked: the session belongs to another user
		return wire.ClientIDNotValid
	case kernel.CodeLimit:
		return wire.QuotaExceeded
	case kernel.CodeUnavailable, kernel.CodeUnknown:
		return wire.ServerBusy
	default:
		return wire.UnspecifiedError
	}
}

// returnCode turns a CONNACK reason into a 3.1.1 return code; ok is false where
// that version has none and the connection is closed without an answer.
func returnCode(c wire.Code) (code wire.Code, ok bool) {
	switch c {
	case wire.UnsupportedVersion:
		return 1, true
	case wire.ClientIDNotValid:
		return 2, true
	case wire.ServerBusy, wire.QuotaExceeded, wire.UnspecifiedError, wire.ServerShuttingDown:
		return 3, true
	case wire.BadCredentials:
		return 4, true
	case wire.NotAuthorized:
		return 5, true
	}
	return 0, false
}

// reasonString returns the Reason String for err. Only kernel errors are meant for
// clients; others yield "".
func reasonString(err error) string {
	if e, ok := errors.AsType[*kernel.Error](err); ok {
		return shorten(e.Error())
	}
	return ""
}

// maxReason is the longest Reason String in bytes. Errors quote topic names, which may be as
// long as a whole MQTT string.
const maxReason = 1024

// shorten cuts the middle out of a text that exceeds maxReason.
func shorten(text string) string {
	if len(text) <= maxReason {
		return text
	}
	const half = maxReason/2 - 2
	return strings.ToValidUTF8(text[:half]+"..."+text[len(text)-half:], "")
}

// isLimit reports whether a reason code means that the client exceeded a limit.
func isLimit(c wire.Code) bool {
	return c == wire.QuotaExceeded || c == wire.PacketTooLarge || c == wire.ReceiveMaximumExceeded || c == wire.TopicAliasInvalid
}

// isViolation reports whether a reason code means that the client has broken a rule of the protocol (4.13). Exceeding a limit
// that CONNACK states is such an error.
func isViolation(c wire.Code) bool {
	switch c {
	case wire.MalformedPacket, wire.ProtocolError, wire.TopicFilterInvalid, wire.TopicNameInvalid, wire.BadAuthMethod,
		wire.PacketTooLarge, wire.ReceiveMaximumExceeded, wire.TopicAliasInvalid:
		return true
	}
	return false
}

// reasonDisconnect is the reason in the disconnected event after a normal DISCONNECT.
const reasonDisconnect = "disconnect"

// disconnectReason returns the reason in the disconnected event for the arguments of conn.end.
func disconnectReason(code wire.Code, err error) string {
	switch {
	case errors.Is(err, errDisconnectWithWill):
		return "disconnect_with_will"
	case isLimit(code):
		return "limit_exceeded"
	case isViolation(code):
		return "protocol_error"
	}

	switch code {
	case wire.Success:
		return session.ReasonConnectionLost
	case wire.SessionTakenOver:
		return session.ReasonTakenOver
	case wire.KeepAliveTimeout:
		return "keep_alive_timeout"
	case wire.ServerShuttingDown:
		return "server_shutdown"
	case wire.AdministrativeAction:
		return "administrative_action"
	case wire.NotAuthorized, wire.BadCredentials:
		return "not_authorized"
	}
	return "server_error"
}

// newError returns an error that closes the connection with a reason code.
func newError(code wire.Code, text string) error { return &wire.Error{Code: code, Text: text} }
