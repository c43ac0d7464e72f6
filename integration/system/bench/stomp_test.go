package bench

import (
	"bufio"
	"cmp"
	"flag"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var subscribers = flag.Int("subscribers", 5000, "WebSocket subscribers of BenchmarkSTOMPSubscribers")

var stompLogin = []string{"login", "guest", "passcode", "guest", "accept-version", "1.2"}

// stompTarget is a broker that serves STOMP, also over WebSocket.
type stompTarget struct {
	target
	webSocket string
}

func triviumSTOMPTarget(b *testing.B, name, bin string) stompTarget {
	webSocket := ports.Address(b)
	node := harness.StartBinary(b, bin, "--log-level", "warn", "--stomp-listen", ports.Address(b), "--stomp-ws-listen", webSocket)
	return stompTarget{target{name: name, Addresses: node.Addresses, Process: &node.Process}, webSocket}
}

// stompBrokers start the two single-node brokers that are compared. The first is Trivium. The second is RabbitMQ, or
// another build of Trivium if -baseline is set.
var stompBrokers = []func(*testing.B) stompTarget{
	func(b *testing.B) stompTarget { return triviumSTOMPTarget(b, results.Trivium, harness.Binary(b)) },
	func(b *testing.B) stompTarget {
		if *baseline != "" {
			return triviumSTOMPTarget(b, results.Baseline, *baseline)
		}
		if *rabbitMQ == "" {
			b.Fatal("-rabbitmq does not name an installation")
		}

		webSocket := ports.Address(b)
		host, port, _ := net.SplitHostPort(webSocket)
		node := harness.StartRabbitMQCluster(b, harness.RabbitMQConfig{
			Prefix:  *rabbitMQ,
			Nodes:   1,
			STOMP:   true,
			Plugins: []string{"rabbitmq_web_stomp"},
			Settings: []string{
				"web_stomp.tcp.ip = " + host,
				"web_stomp.tcp.port = " + port,
				"web_stomp.ws_opts.idle_timeout = 3600000", // the first page is idle until the last has connected
			},
		}).Nodes[0]
		for !harness.Listening(webSocket)() {
			<-time.After(100 * time.Millisecond)
		}
		return stompTarget{target{name: results.RabbitMQ, Addresses: node.Addresses, Process: &node.Process}, webSocket}
	},
}

// BenchmarkSTOMP compares one publisher that asks for a receipt of each message, while one subscriber empties its quorum queue.
func BenchmarkSTOMP(b *testing.B) {
	targets := []stompTarget{stompBrokers[0](b), stompBrokers[1](b)}
	length := time.Duration(cmp.Or(*runSeconds, 2) * float64(time.Second))

	alternate(len(targets), func(i int) {
		latencies, took := targets[i].publishWithReceipts(b, length)
		slices.Sort(latencies)
		rate, p99 := float64(len(latencies))/took.Seconds(), latencies[len(latencies)*99/100]

		b.Logf("%s: %.0f msg/s, p99 %v", targets[i].name, rate, p99)
		record(b, "STOMP with receipts", targets[i].name, results.Figures{results.Rate: rate, results.P99: p99.Seconds() * 1000})
	})
}

// stompConn is a connection whose frames the benchmark reads and writes itself.
type stompConn struct {
	net.Conn
	in *bufio.Reader
}

func dialSTOMP(b *testing.B, address string) stompConn {
	socket, err := net.Dial("tcp", address)
	harness.Must(b, err)
	harness.Must(b, socket.SetDeadline(time.Now().Add(recoveryLimit)))

	c := stompConn{socket, bufio.NewReaderSize(socket, 64<<10)}
	harness.Must(b, c.write(stomptest.Encode("CONNECT", "", stompLogin...)))
	_, err = c.expect("CONNECTED")
	harness.Must(b, err)
	return c
}

func (c stompConn) write(frames string) error {
	_, err := io.WriteString(c, frames)
	return err
}

func (c stompConn) expect(command string) (*stomptest.Frame, error) {
	f, err := stomptest.ReadFrame(c.in)
	if err == nil && f.Command != command {
		return nil, fmt.Errorf("got %w, want %s", f, command)
	}
	return f, err
}

// publishWithReceipts sends messages of 100 bytes, each with a write of its own, and keeps -outstanding of them unconfirmed.
// It returns the time to each receipt and to the last one, once the subscriber has all messages.
func (t stompTarget) publishWithReceipts(b *testing.B, length time.Duration) (latencies []time.Duration, took time.Duration) {
	const lastBody = "last"
	queue := harness.Name("stomp")
	publisher, subscriber := dialSTOMP(b, t.STOMP), dialSTOMP(b, t.STOMP)
	defer publisher.Close()
	defer subscriber.Close()
	harness.Must(b, subscriber.write(stomptest.Encode("SUBSCRIBE", "", "destination", "/queue/"+queue, "id", "0", "receipt", "r",
		"x-queue-type", "quorum", "durable", "true", "auto-delete", "false", "ack", "client", "prefetch-count", "1000")))
	_, err := subscriber.expect("RECEIPT")
	harness.Must(b, err)

	var clients errgroup.Group
	received := 0
	clients.Go(func() error {
		for ; ; received++ {
			f, err := subscriber.expect("MESSAGE")
			if err == nil && received%100 == 99 {
				err = subscriber.write(stomptest.Encode("ACK", "", "id", f.Headers["ack"]))
			}
			if err != nil || f.Body == lastBody {
				return err
			}
		}
	})

	// RabbitMQ sends the receipts of one queue in order too, so all can have the same ID.
	began, sent := time.Now(), make(chan time.Time, *outstanding-1)
	frame := stomptest.Encode("SEND", strings.Repeat("x", 100), "destination", "/amq/queue/"+queue, "persistent", "true", "receipt", "r")
	go func() {
		defer close(sent)
		for time.Since(began) < length && b.Context().Err() == nil {
			sent <- time.Now()
			_ = publisher.write(frame) // the receipt is missed
		}
	}()
	for at := range sent {
		_, err := publisher.expect("RECEIPT")
		harness.Must(b, err)
		latencies = append(latencies, time.Since(at))
	}
	took = time.Since(began)

	harness.Must(b, publisher.write(stomptest.Encode("SEND", lastBody, "destination", "/amq/queue/"+queue)))
	harness.Must(b, clients.Wait())
	if received != len(latencies) {
		b.Fatalf("%s: got %d messages, want the %d that had a receipt", t.name, received, len(latencies))
	}
	return latencies, took
}

// BenchmarkSTOMPSubscribers compares new nodes to which many web pages subscribe, each of which then gets ten messages.
func BenchmarkSTOMPSubscribers(b *testing.B) {
	row := fmt.Sprint(*subscribers, " subscribers over WebSocket")
	alternate(len(stompBrokers), func(i int) {
		isolate(b, row, func(b *testing.B) {
			t := stompBrokers[i](b)
			before := t.CPU()
			t.broadcastToPages(b, 10)

			now, _, _ := t.Memory()
			cpu := t.CPU() - before
			b.Logf("%s: %.0f MiB, %v of CPU time", t.name, mebibytes(now), cpu)
			record(b, row, t.name, results.Figures{results.Memory: mebibytes(now), results.CPUTime: cpu.Seconds()})
		})
	})
}

// broadcastToPages connects the subscribers until the benchmark ends, and waits until each has received some messages.
func (t stompTarget) broadcastToPages(b *testing.B, messages int) {
	pages := make([]*websocket.Conn, *subscribers)
	var connecting errgroup.Group
	connecting.SetLimit(16)
	for i := range pages {
		connecting.Go(func() (err error) {
			if pages[i], _, err = websocket.DefaultDialer.Dial("ws://"+t.webSocket+"/ws", nil); err != nil {
				return err
			}
			b.Cleanup(func() { _ = pages[i].Close() })
			return cmp.Or(
				askPage(pages[i], stomptest.Encode("CONNECT", "", stompLogin...), "CONNECTED"),
				askPage(pages[i], stomptest.Encode("SUBSCRIBE", "", "destination", "/topic/prices", "id", "0", "receipt", "r"), "RECEIPT"),
			)
		})
	}
	harness.Must(b, connecting.Wait())

	publisher := dialSTOMP(b, t.STOMP)
	defer publisher.Close()
	for range messages {
		harness.Must(b, publisher.write(stomptest.Encode("SEND", strings.Repeat("x", 100), "destination", "/topic/prices")))
		for _, page := range pages {
			harness.Must(b, expectOnPage(page, "MESSAGE"))
		}
	}
}

func askPage(page *websocket.Conn, frame, answer string) error {
	return cmp.Or(page.WriteMessage(websocket.TextMessage, []byte(frame)), expectOnPage(page, answer))
}

func expectOnPage(page *websocket.Conn, command string) error {
	page.SetReadDeadline(time.Now().Add(recoveryLimit))
	_, message, err := page.ReadMessage()
	if err == nil && !strings.HasPrefix(string(message), command+"\n") {
		return fmt.Errorf("got %q, want %s", message, command)
	}
	return err
}
