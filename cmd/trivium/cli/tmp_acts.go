package cli

import (
	"github.com/trivium-mq/trivium/kernel"
	"strings"
)

func tmpActs(a kernel.Argument, _ kernel.QueueType) bool { return !strings.HasPrefix(a.Name, "ha-") }
