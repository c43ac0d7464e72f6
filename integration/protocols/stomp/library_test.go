package stomp

import (
	"flag"
	"net"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var rabbitMQ = flag.String("rabbitmq", "", "conda environment from which to start RabbitMQ")

func runStompPy(t *testing.T, at harness.Addresses) {
	harness.NeedPython(t, "stomp")
	host, port, err := net.SplitHostPort(at.STOMP)
	harness.Must(t, err)

	harness.Client(t, 5*harness.Timeout, harness.Python, "stomp_cases.py", host, port)
}

func TestStompPy(t *testing.T) { runStompPy(t, shared) }

// TestStompPyCasesMatchRabbitMQ checks that the expected values of TestStompPy are RabbitMQ's.
func TestStompPyCasesMatchRabbitMQ(t *testing.T) {
	if *rabbitMQ == "" {
		t.Skip("needs RabbitMQ; make test-differential runs it")
	}

	peer := harness.StartRabbitMQCluster(t, harness.RabbitMQConfig{Prefix: *rabbitMQ, Nodes: 1, STOMP: true})
	runStompPy(t, peer.Nodes[0].Addresses)
}

// echoPage sends text, bytes and a large body to a queue in one transaction, and acknowledges them when they arrive.
const echoPage = `
import { Client } from "@stomp/stompjs";

const destination = "/queue/page";
const client = new Client({
  brokerURL: "wss://ADDRESS/ws",
  connectHeaders: { login: "guest", passcode: "guest" },
  reconnectDelay: 200,
  onStompError: (frame) => console.log("error", frame.headers.message),
  onWebSocketError: () => console.log("no connection"),
  onConnect: () => {
    client.subscribe(destination, (message) => {
      const { binaryBody: bytes, headers } = message;
      console.log("received", headers.kind, headers.kind === "text" ? message.body : bytes.length + " " + bytes.at(-1));
      message.ack();
    }, { ack: "client-individual" });

    const tx = client.begin();
    client.publish({ destination, headers: { kind: "text", transaction: tx.id }, body: "grüße" });
    client.publish({ destination, headers: { kind: "bytes", transaction: tx.id }, binaryBody: new Uint8Array([0, 255]) });
    client.publish({ destination, headers: { kind: "large", transaction: tx.id }, body: "x".repeat(1000000) });
    tx.commit();
  },
});
client.activate();
`

func TestStompJSInChromiumOverWSS(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	address := ports.Address(t)
	b, _ := harness.StartSecure(t, harness.NewAuthority(t), "--stomp-wss-listen", address, "--stomp-ws-origins", allowedOrigin)
	script, patient := strings.Replace(echoPage, "ADDRESS", address, 1), wait.Within(t, 4*harness.Timeout)
	const received = "received text grüße\nreceived bytes 2 255\nreceived large 1000000 120\n"

	foreign := harness.OpenSTOMPPage(t, "https://evil.example.com", script)
	wait.Contains(patient, "the console of a foreign page", "403", foreign.Output)
	foreign.Kill()

	page := harness.OpenSTOMPPage(t, allowedOrigin, script)
	wait.Contains(patient, "the console", received, page.Output)

	b.Stop()
	b.Run()
	wait.AtLeast(patient, "rounds of messages after a restart", 2, func() int { return strings.Count(page.Output(), received) })
}
