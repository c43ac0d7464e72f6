package broker

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
)

// The Check functions validate objects without creating them, for all-or-nothing
// imports.

// CheckExchange validates a new exchange as DeclareExchange does. Errors: CodeInvalid,
// CodeInvalidName, CodeAccessRefused.
func CheckExchange(x *kernel.Exchange) error {
	if err := route.CheckExchange(x); err != nil {
		return err
	}
	return kernel.CheckNewName("exchange", x.Name)
}

// PredeclaredExchange returns the type of an exchange that every tenant has from
// the start.
func PredeclaredExchange(name string) (kernel.ExchangeType, bool) { return route.PredeclaredType(name) }

// CheckBinding validates a binding as Bind does. Errors: CodeInvalid, CodeInvalidName,
// CodeAccessRefused.
func CheckBinding(kind kernel.ExchangeType, b *kernel.Binding) error {
	if err := checkBinding(b); err != nil {
		return err
	}
	return route.CheckBinding(kind, b)
}
