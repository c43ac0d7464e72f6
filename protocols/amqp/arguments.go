package amqp

import (
	"math"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// consumerRules are the arguments of basic.consume. A check returns the reason if a value is invalid.
var consumerRules = []struct {
	name  string
	check func(v any) string
}{
	{"x-priority", queuesettings.Integer.CheckArgument},
	{"x-consumer-timeout", checkConsumerTimeout},
	{argStreamOffset, func(v any) string { _, problem := streamOffset(v); return problem }},
	{argStreamFilter, func(v any) string { _, problem := streamFilter(v); return problem }},
	{argMatchUnfiltered, queuesettings.Bool.CheckArgument},
}

func checkConsumerTimeout(v any) string {
	if queuesettings.IsUnsetTimeout(v) {
		return ""
	}
	return queuesettings.NonNegative.CheckArgument(v)
}

// consumerArguments validates the arguments of basic.consume and stores them in opt.
func (ch *channel) consumerArguments(args wire.Table, queue string, opt *kernel.ConsumerOptions) error {
	for _, rule := range consumerRules {
		if v, ok := args.Get(rule.name); ok {
			if problem := rule.check(v); problem != "" {
				return ch.c.kernelException(queuesettings.InvalidArgument(rule.name, queue, ch.c.vhost, problem))
			}
		}
	}

	opt.Arguments, opt.Replay = fieldtable.Arguments(args), replayOptions(args)
	for _, a := range opt.Arguments {
		switch n, _ := a.Value.(int64); a.Name {
		case "x-priority":
			opt.Priority = int(min(max(n, math.MinInt32), math.MaxInt32))
		case "x-consumer-timeout":
			opt.Timeout = time.Duration(min(n, queuesettings.MaxTTL)) * time.Millisecond
		}
	}
	return nil
}
