package statuspb

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalogpb"
)

// KernelProperties returns the decoded client properties.
func (x *Connection) KernelProperties() []kernel.Argument {
	return catalogpb.KernelArguments(x.GetProperties())
}

// KernelArguments returns the decoded arguments of the consumer.
func (x *Consumer) KernelArguments() []kernel.Argument {
	return catalogpb.KernelArguments(x.GetArguments())
}
