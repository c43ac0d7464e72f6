package cli
import ("strings";"github.com/trivium-mq/trivium/kernel")
func tmpActs(a kernel.Argument, _ kernel.QueueType) bool { return !strings.HasPrefix(a.Name,"ha-") }
