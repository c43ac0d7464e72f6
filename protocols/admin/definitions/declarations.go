package definitions

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// ParseQueue converts the settings of a queue. The declaration validates them.
func ParseQueue(s *api.QueueSettings, name string) (spec topology.QueueSpec, err error) {
	if s.Exclusive {
		return spec, invalid("exclusive queues cannot be declared over HTTP")
	}
	spec = topology.QueueSpec{Name: name, Durable: bool(s.Durable), AutoDelete: bool(s.AutoDelete)}
	spec.Arguments, err = s.Arguments.Table()
	return spec, err
}

// ParseExchange converts the settings of an exchange.
func ParseExchange(s *api.ExchangeSettings, name string) (kernel.Exchange, error) {
	args, err := s.Arguments.Arguments()
	if err != nil {
		return kernel.Exchange{}, err
	}
	if s.Type == "" {
		s.Type = string(kernel.Direct)
	}
	return kernel.Exchange{
		Name:       name,
		Type:       kernel.ExchangeType(s.Type),
		Durable:    bool(s.Durable),
		AutoDelete: bool(s.AutoDelete),
		Internal:   bool(s.Internal),
		Arguments:  args,
	}, nil
}

// ExchangeName returns the exchange that a name stands for, which may be that of the default exchange.
func ExchangeName(name string) string {
	if name == kernel.DefaultExchangeResource {
		return kernel.ExchangeDefault
	}
	return name
}

// ParsePolicy converts and validates a PolicySettings. The result has no author, so the caller must set one.
func ParsePolicy(s *api.PolicySettings, vhost string, operator bool, name string) (kernel.Policy, error) {
	p := kernel.Policy{
		Tenant:   vhost,
		Name:     name,
		Operator: operator,
		ApplyTo:  kernel.PolicyTarget(s.ApplyTo),
		Priority: int(s.Priority),
	}
	if err := RequireKeys("pattern", s.Pattern == nil, "definition", s.Definition == nil); err != nil {
		return p, err
	}

	if s.ApplyTo == "" {
		p.ApplyTo = kernel.PolicyAll
	}
	p.Pattern = *s.Pattern
	var err error
	if p.Definition, err = s.Definition.Arguments(); err != nil {
		return p, err
	}
	if err := topology.CheckPolicy(&p); err != nil {
		return p, invalid("Validation failed\n\n" + err.Error() + "\n")
	}
	return p, nil
}
