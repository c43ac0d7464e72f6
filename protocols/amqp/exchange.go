package amqp

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// exchangeTypes maps the supported exchange types to the kernel's.
var exchangeTypes = map[string]kernel.ExchangeType{
	"direct":            kernel.Direct,
	"fanout":            kernel.Fanout,
	"topic":             kernel.Topics,
	"headers":           kernel.Headers,
	"x-consistent-hash": kernel.ConsistentHash,
	"x-modulus-hash":    kernel.ModulusHash,
	"x-random":          kernel.Random,
	"x-local-random":    kernel.LocalRandom,
	"x-delayed-message": kernel.Delayed,
}

// unsupportedExchangeTypes are RabbitMQ plugin types that are not implemented.
var unsupportedExchangeTypes = map[string]bool{"x-recent-history": true}

// stripNewlines removes CR and LF from a name, as RabbitMQ does.
func stripNewlines(name string) string {
	if !strings.ContainsAny(name, "\r\n") {
		return name
	}
	return strings.NewReplacer("\r", "", "\n", "").Replace(name)
}

// checkNotDefault rejects operations on the default exchange.
func checkNotDefault(exchange string) error {
	if exchange == kernel.ExchangeDefault {
		return exceptionf(wire.AccessRefused, "operation not permitted on the default exchange")
	}
	return nil
}

func (ch *channel) onExchangeDeclare(m *wire.ExchangeDeclare) error {
	name := stripNewlines(m.Exchange)
	if err := checkNotDefault(name); err != nil {
		return err
	}

	if m.Passive {
		if _, err := ch.c.client.exchanges.Exchange(name); err != nil {
			return ch.c.kernelException(err)
		}
		ch.respond(m.NoWait, &wire.ExchangeDeclareOk{})
		return nil
	}

	kind, ok := exchangeTypes[m.Type]
	if !ok && unsupportedExchangeTypes[m.Type] {
		return exceptionf(wire.PreconditionFailed, "exchange type '%s' is not supported yet", m.Type)
	}
	if !ok {
		return exceptionf(wire.PreconditionFailed, "unknown exchange type '%s'", m.Type)
	}

	err := ch.c.client.exchanges.DeclareExchange(ch.c.ctx, kernel.Exchange{
		Name:       name,
		Type:       kind,
		Durable:    m.Durable,
		AutoDelete: m.AutoDelete,
		Internal:   m.Internal,
		Arguments:  fieldtable.Arguments(m.Arguments),
	})
	if err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.ExchangeDeclareOk{})
	return nil
}

func (ch *channel) onExchangeDelete(m *wire.ExchangeDelete) error {
	name := stripNewlines(m.Exchange)
	if err := checkNotDefault(name); err != nil {
		return err
	}
	if strings.HasPrefix(name, "amq.") {
		return exceptionf(wire.AccessRefused, "deletion of system exchange '%s' in vhost '%s' not allowed", name, ch.c.vhost)
	}
	if err := ch.c.client.exchanges.DeleteExchange(ch.c.ctx, name, m.IfUnused); err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.ExchangeDeleteOk{})
	return nil
}

// exchangeBinding builds an exchange-to-exchange binding.
func exchangeBinding(source, destination, key string, args wire.Table) (kernel.Binding, error) {
	b := kernel.Binding{
		Exchange:   stripNewlines(source),
		Queue:      stripNewlines(destination),
		Key:        key,
		Arguments:  fieldtable.Arguments(args),
		ToExchange: true,
	}
	if err := checkNotDefault(b.Queue); err != nil {
		return b, err
	}
	return b, checkNotDefault(b.Exchange)
}

func (ch *channel) onExchangeBind(m *wire.ExchangeBind) error {
	b, err := exchangeBinding(m.Source, m.Destination, m.RoutingKey, m.Arguments)
	if err != nil {
		return err
	}
	if err := ch.c.client.exchanges.Bind(ch.c.ctx, b); err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.ExchangeBindOk{})
	return nil
}

func (ch *channel) onExchangeUnbind(m *wire.ExchangeUnbind) error {
	b, err := exchangeBinding(m.Source, m.Destination, m.RoutingKey, m.Arguments)
	if err != nil {
		return err
	}
	if err := ch.c.client.exchanges.Unbind(ch.c.ctx, b); err != nil {
		return ch.c.kernelException(err)
	}
	ch.respond(m.NoWait, &wire.ExchangeUnbindOk{})
	return nil
}
