package console

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestStatusAndLogNameAClientThatViolatesItsProtocol(t *testing.T) {
	t.Parallel()
	for want, violate := range map[string]func(*harness.Broker){
		"meter-7": func(b *harness.Broker) { b.DialMQTT(t, "meter-7").Publish("dev/7\r\n", 1, false, "21") },
		"FRAME_ERROR": func(b *harness.Broker) {
			_, _, socket, err := b.OpenAMQP()
			harness.Must(t, err)
			t.Cleanup(func() { _ = socket.Close() })
			_, err = socket.Write([]byte{8, 0, 0, 0, 0, 0, 0, 0}) // a heartbeat with a wrong frame end
			harness.Must(t, err)
		},
	} {
		b := harness.Start(t)

		violate(b)

		wait.For(t, want+" in the status", func() bool {
			status, _ := harness.Command(t, harness.Timeout, "status", "--url", "http://"+b.HTTP)
			return strings.Contains(status, "protocol errors") && strings.Contains(status, want)
		})
		wait.For(t, want+" in the log", func() bool { return strings.Contains(b.AllOutput(), want) })
	}
}
