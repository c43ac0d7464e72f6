package topology

import (
	"github.com/trivium-mq/trivium/kernel"
)

// NoTenant returns the error for a missing tenant.
func NoTenant(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "tenant", name, "vhost '%s' not found", name)
}

// NoQueue returns the error for a missing queue.
func NoQueue(tenant, name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "queue", name, "no queue '%s' in vhost '%s'", name, tenant)
}

// NoExchange returns the error for a missing exchange.
func NoExchange(tenant, name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "exchange", name, "no exchange '%s' in vhost '%s'", name, tenant)
}

// NoTopic returns the error for a missing topic.
func NoTopic(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "topic", name, "no such topic")
}

func locked(tenant, name string) error {
	return kernel.Errorf(kernel.CodeLocked, "queue", name, "cannot obtain exclusive access to locked queue '%s' in vhost '%s'. "+
		"It could be originally declared on another connection or the exclusive property value does not match that of the original declaration", name, tenant)
}

func errDefaultExchange() error {
	return kernel.Errorf(kernel.CodeAccessRefused, "exchange", "", "operation not permitted on the default exchange")
}

var errLowDisk = kernel.NewError(kernel.CodePressure, "free disk space is below disk.low")
