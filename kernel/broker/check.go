package broker

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
)

// What a node would refuse of something, told without making it: for who makes
// many things and wants all of them or none.

// CheckExchange is what DeclareExchange would refuse of an exchange that is not
// there yet: CodeInvalid, CodeInvalidName, CodeAccessRefused.
func CheckExchange(x *kernel.Exchange) error {
	if err := route.CheckExchange(x); err != nil {
		return err
	}
	return kernel.CheckNewName("exchange", x.Name)
}

// PredeclaredExchange returns the type of an exchange that every tenant has from
// the start.
func PredeclaredExchange(name string) (kernel.ExchangeType, bool) { return route.PredeclaredType(name) }

// CheckBinding is what Bind would refuse of a binding from an exchange of a type:
// CodeInvalid, CodeInvalidName, CodeAccessRefused.
func CheckBinding(kind kernel.ExchangeType, b *kernel.Binding) error {
	if err := checkBinding(b); err != nil {
		return err
	}
	return route.CheckBinding(kind, b)
}
