package memory

import (
	"bufio"
	"io"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

// stompAttacks returns an attack for each thing that a STOMP client can make the broker hold.
func stompAttacks() (list []attack) {
	large, frame := strings.Repeat("n", largeArgument), stomptest.Encode
	for name, step := range map[string]func(a *attacker) string{
		"subscriptions": func(a *attacker) string {
			return frame("SUBSCRIBE", "", "destination", "/topic/a", "id", a.newName()+large[:700])
		},
		"temporary queues": func(a *attacker) string {
			return frame("SEND", "", "destination", "/topic/a", "reply-to", "/temp-queue/"+a.newName())
		},
		"declaring destinations": func(a *attacker) string { return frame("SEND", "", "destination", a.newName()) },
		"open transactions": func(a *attacker) string {
			id := a.newName() + large
			return frame("BEGIN", "", "transaction", id) + frame("SEND", large, "destination", "/topic/a", "transaction", id)
		},
		"long receipts":  func(*attacker) string { return frame("SEND", "", "destination", "q", "receipt", large) },
		"wrong commands": func(*attacker) string { return strings.Repeat(frame("X", ""), 100) },
		"messages that are not acknowledged": func(a *attacker) string {
			return frame("SEND", large, "destination", "q") + frame("SUBSCRIBE", "", "destination", "q", "id", a.newName(), "ack", "client")
		},
	} {
		list = append(list, attack{"STOMP " + name, func(a *attacker) {
			frames := []string{frame("CONNECT", "", "accept-version", "1.2", "login", "noisy", "passcode", "pw", "host", "noisy")}
			for range burst {
				frames = append(frames, step(a))
			}

			// The last frame stays incomplete.
			frames = append(frames, frame("BEGIN", "", "transaction", "last", "receipt", "last"), "SEND\n\n"+large+large)
			a.exchange(a.at.STOMP, []byte(strings.Join(frames, "")), awaitLastReceipt)
		}})
	}

	slices.SortFunc(list, func(a, b attack) int { return strings.Compare(a.name, b.name) }) // for the seed
	return list
}

// awaitLastReceipt reads until the broker has sent the receipt "last" or has closed the connection.
func awaitLastReceipt(r io.Reader) {
	frames := bufio.NewReader(r)
	for {
		if f, err := stomptest.ReadFrame(frames); err != nil || f.Headers["receipt-id"] == "last" {
			return
		}
	}
}
