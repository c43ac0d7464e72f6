package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	// envMosquittoPassword holds the password for Mosquitto, if the URL has none.
	envMosquittoPassword = "MOSQUITTO_PASSWORD"
	// retainedIdle is how long to wait for another retained message before assuming that Mosquitto has sent all of
	// them.
	retainedIdle = time.Second
	// maxListedTopics is how many differences a comparison names.
	maxListedTopics = 20
	// retainedPage is the HTTP API's limit on the messages per page, and retainedBytes how much of a payload is compared.
	retainedPage  = 500
	retainedBytes = 8 << 20
)

// payloadDigest identifies a payload by its size and its first retainedBytes.
type payloadDigest struct {
	size int
	sum  [sha256.Size]byte
}

func digestOf(payload []byte, size int) payloadDigest {
	return payloadDigest{size, sha256.Sum256(payload[:min(len(payload), retainedBytes)])}
}

// compareRetained fails unless Trivium has every retained message of the Mosquitto at uri.
func (m *mosquittoImport) compareRetained(uri, caFile string) error {
	theirs, err := readRetained(m.c.Ctx, uri, caFile)
	if err != nil {
		return err
	}

	// A message that Trivium has too is removed from theirs, which leaves the missing and the differing ones.
	total, here, differing := len(theirs), 0, map[string]bool{}
	err = m.eachRetained(func(topic string, ours payloadDigest) {
		here++
		if digest, ok := theirs[topic]; ok && digest == ours {
			delete(theirs, topic)
		} else if ok {
			differing[topic] = true
		}
	})
	if err != nil {
		return err
	}

	tooLarge := m.reportDifferences(theirs, differing)

	same := total - len(theirs)
	row := func(name string, theirs, ours int) [3]string {
		return [3]string{name, strconv.Itoa(theirs), strconv.Itoa(ours)}
	}
	err = printSides(m.a, "Mosquitto", [][3]string{
		row("retained messages", total, here), row("with the same payload", same, same),
		row("with another payload", len(differing), len(differing)),
		row("only on this side", len(theirs)-len(differing), here-same-len(differing)),
	})
	if err != nil {
		return err
	}

	if tooLarge > 0 {
		return fmt.Errorf("%d of Mosquitto's %d retained messages are left behind, of which %d are too large; "+
			"without bridge_max_packet_size %d, such a message stops the bridge", len(theirs), total, tooLarge, kernel.MaxPayload)
	}
	if len(theirs) > 0 {
		return fmt.Errorf(
			"%d of Mosquitto's %d retained messages are left behind; "+
				"the bridge needs max_queued_messages 0, and may still be copying", len(theirs), total)
	}
	if err := checkNoneHidden(m.c.Ctx, uri, caFile, total); err != nil {
		return fmt.Errorf("cannot tell whether Mosquitto has shown all its retained messages: %w", err)
	}
	fmt.Fprintf(m.a.Out, "Trivium has all of Mosquitto's retained messages: %d\n", total)
	return nil
}

// reportDifferences names the first of the messages that Trivium lacks or has with another payload. It names all that
// are too large for the bridge, and returns their number.
func (m *mosquittoImport) reportDifferences(theirs map[string]payloadDigest, differing map[string]bool) (tooLarge int) {
	// packetOverhead is the most that a PUBLISH of MQTT 3.1.1 adds to its topic and payload, in bytes.
	const packetOverhead = 9

	listed := 0
	for _, topic := range slices.Sorted(maps.Keys(theirs)) {
		switch size := theirs[topic].size; {
		case len(topic)+size+packetOverhead > kernel.MaxPayload:
			tooLarge++
			m.report("%s: too large, with %d bytes; Trivium takes packets of up to %d bytes", topic, size, kernel.MaxPayload)
		case listed == maxListedTopics:
		case differing[topic]:
			listed++
			m.report("%s: Trivium has another payload", topic)
		default:
			listed++
			m.report("%s: missing in Trivium", topic)
		}
	}
	return tooLarge
}

// eachRetained calls fn with the retained messages of the tenant.
func (m *mosquittoImport) eachRetained(fn func(topic string, payload payloadDigest)) error {
	for after, more := "", true; more; {
		var page api.RetainedMessages
		query := api.ListRetainedRequest{
			TenantPath:    api.TenantPath{VHost: m.tenant},
			MessageLimits: api.MessageLimits{Count: new(retainedPage), Truncate: new(retainedBytes)},
			After:         after,
		}
		err := m.c.Do(api.ListRetained.Call(query), &page)
		if err != nil {
			return err
		}

		for _, r := range page.Messages {
			payload := []byte(r.Payload)
			if r.Encoding == "base64" {
				if payload, err = base64.StdEncoding.DecodeString(r.Payload); err != nil {
					return fmt.Errorf("unexpected response from the node: %w", err)
				}
			}
			fn(r.Topic, digestOf(payload, r.Bytes))
			after = r.Topic
		}
		more = page.More
	}
	return nil
}

// readRetained returns the retained messages that a subscription to # receives, by topic.
func readRetained(ctx context.Context, uri, caFile string) (map[string]payloadDigest, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	c, received, err := connectMosquitto(ctx, cancel, uri, caFile)
	if err != nil {
		return nil, err
	}

	// Mosquitto answers the UNSUBSCRIBE once it has queued all retained messages.
	queued := make(chan struct{})
	go func() {
		_, err := c.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: "#"}}})
		if err == nil {
			_, err = c.Unsubscribe(ctx, &paho.Unsubscribe{Topics: []string{"#"}})
		}
		if err != nil {
			cancel(err)
			return
		}
		close(queued)
	}()

	messages := map[string]payloadDigest{}
	var idle <-chan time.Time
	for waiting := queued; ; {
		select {
		case p := <-received:
			messages[p.Topic] = digestOf(p.Payload, len(p.Payload))
		case <-waiting:
			waiting = nil
		case <-idle:
			return messages, nil
		case <-ctx.Done():
			return nil, fmt.Errorf("read the retained messages of Mosquitto: %w", context.Cause(ctx))
		}
		if waiting == nil {
			idle = time.After(retainedIdle)
		}
	}
}

// connectMosquitto logs in, and returns the client and the messages with the retain flag that it receives. The
// connection lasts until ctx ends. fail must end ctx, and is called if the connection breaks.
func connectMosquitto(ctx context.Context, fail context.CancelCauseFunc, uri, caFile string) (*paho.Client, <-chan *paho.Publish, error) {
	socket, connect, err := dialMosquitto(ctx, uri, caFile)
	if err != nil {
		return nil, nil, err
	}
	context.AfterFunc(ctx, func() { _ = socket.Close() })

	received := make(chan *paho.Publish)
	c := paho.NewClient(paho.ClientConfig{
		Conn:               packets.NewThreadSafeConn(socket),
		PacketTimeout:      retryLimit,
		OnClientError:      fail,
		OnServerDisconnect: func(d *paho.Disconnect) { fail(errors.New(d.Packet().Reason())) },
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
			if p.Packet.Retain {
				select {
				case received <- p.Packet:
				case <-ctx.Done():
				}
			}
			return true, nil
		}},
	})

	if _, err := c.Connect(ctx, connect); err != nil {
		return nil, nil, fmt.Errorf("log in to Mosquitto: %w", err)
	}
	return c, received, nil
}

// dialMosquitto connects to an mqtt://, mqtts:// or unix: URL, and returns the CONNECT for its user.
func dialMosquitto(ctx context.Context, uri, caFile string) (socket net.Conn, connect *paho.Connect, err error) {
	u, err := url.Parse(uri)
	if err != nil || !slices.Contains([]string{"mqtt", "mqtts", "unix"}, u.Scheme) ||
		strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@") {
		return nil, nil, command.Usagef(
			"--compare needs a URL such as mqtt://admin@mosquitto:1883, with special characters percent-encoded")
	}

	password, _ := u.User.Password()
	password = cmp.Or(password, os.Getenv(envMosquittoPassword))
	connect = &paho.Connect{
		CleanStart:   true,
		KeepAlive:    60,
		Username:     u.User.Username(),
		UsernameFlag: u.User != nil,
		Password:     []byte(password),
		PasswordFlag: u.User != nil && password != "",
	}

	dialer := &net.Dialer{Timeout: apiclient.RequestTimeout}
	switch u.Scheme {
	case "unix":
		socket, err = dialer.DialContext(ctx, "unix", u.Opaque+u.Path)
	case "mqtt":
		socket, err = dialer.DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "1883")))
	default:
		secure := &tls.Dialer{NetDialer: dialer}
		if secure.Config, err = apiclient.ClientTLS(caFile); err == nil {
			socket, err = secure.DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "8883")))
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("connect to Mosquitto: %w", err)
	}
	return socket, connect, nil
}
