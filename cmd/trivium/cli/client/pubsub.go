package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/collector"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/cmd/trivium/pubsub"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/textfile"
)

// serverFlags are the connection flags of pub and sub.
type serverFlags struct {
	pubsub.Server
	login  command.Login
	secure bool
	// certFile and keyFile hold the client certificate.
	certFile, keyFile string
	// usesDefaultAddress says that neither a flag nor a profile has named the broker.
	usesDefaultAddress bool
}

func (s *serverFlags) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVarP(&s.Protocol, "protocol", "p", pubsub.AMQP, "`protocol`: amqp, amqp10, mqtt or kafka; pub also takes http")
	f.StringVarP(&s.Address, "server", "s", "", "`host:port` of the broker (default: the protocol's port on this machine)")
	f.StringVar(&s.login.User, "user", "", "user `name` (default $"+apiclient.EnvUser+", or anonymous)")
	f.StringVar(&s.login.Password, "password", "", "password (default $"+apiclient.EnvPassword+")")
	s.login.Register(f)
	f.StringVarP(&s.login.Tenant, "tenant", "t", "", "tenant (default "+command.DefaultTenant+", or mqtt.default_tenant over MQTT)")
	f.BoolVar(&s.secure, "tls", false, "connect with TLS")
	f.StringVar(&s.login.CaFile, "ca-file", "", "PEM `file` with the CA certificate that verifies the broker; implies --tls")
	f.StringVar(&s.certFile, "cert-file", "",
		"PEM `file` with a client certificate, which logs in unless --user or --token is given; implies --tls")
	f.StringVar(&s.keyFile, "key-file", "", "PEM `file` with the private key of --cert-file (default: that file)")
}

// protocolFlags lists the flags that only some protocols have.
var protocolFlags = []struct{ flag, protocols string }{
	{"exchange", "amqp or amqp10"}, {"qos", "mqtt"}, {"retain", "mqtt"}, {"key", "kafka"},
	{"group", "kafka"}, {"from-beginning", "amqp or amqp10 or kafka"},
	{"to", "http"}, {"since", "kafka"}, {"until", "kafka"}, {"json", "amqp or amqp10 or mqtt or kafka"},
}

// httpFlags lists, for each value of --to, which of the protocolFlags are allowed with --protocol http.
var httpFlags = map[string][]string{
	pubsub.ToQueue: {"to", "exchange", "key"},
	pubsub.ToMQTT:  {"to", "qos", "retain"},
	pubsub.ToKafka: {"to", "key"},
}

// checkFlags refuses the flags that the protocol lacks.
func (s *serverFlags) checkFlags(cmd *cobra.Command) error {
	kind, err := cmd.Flags().GetString("to")
	if s.Protocol == pubsub.HTTP && err != nil {
		return command.Usagef("--protocol http only publishes; a shovel delivers messages to a URL")
	}
	if s.Protocol == pubsub.HTTP && httpFlags[kind] == nil {
		return command.Usagef("--to must be queue, mqtt or kafka, not %q", kind)
	}

	withoutTLS := cmd.Flags().Changed("tls") && !s.secure
	switch {
	case withoutTLS && s.login.CaFile+s.certFile != "":
		return command.Usagef("--ca-file and --cert-file need TLS, which --tls=false turns off")
	case s.keyFile != "" && s.certFile == "":
		return command.Usagef("--key-file needs --cert-file")
	}

	for _, f := range protocolFlags {
		switch {
		case !cmd.Flags().Changed(f.flag):
		case s.Protocol == pubsub.HTTP && !slices.Contains(httpFlags[kind], f.flag):
			return command.Usagef("--%s does not go with --to %s", f.flag, kind)
		case s.Protocol != pubsub.HTTP && !strings.Contains(f.protocols, s.Protocol):
			return command.Usagef("--%s needs --protocol %s", f.flag, f.protocols)
		}
	}
	return nil
}

// resolve validates the flags and fills in defaults.
func (s *serverFlags) resolve(cmd *cobra.Command, qos uint8) (err error) {
	if pubsub.DefaultAddress(s.Protocol, false) == "" {
		return command.Usagef("--protocol must be amqp, amqp10, mqtt, kafka or http, not %q", s.Protocol)
	}
	if err := s.checkFlags(cmd); err != nil {
		return err
	}
	if qos > 2 {
		return command.Usagef("--qos must be 0, 1 or 2")
	}

	p, err := command.ChooseProfile(s.login.Profile, s.Address != "")
	if err != nil {
		return err
	}
	s.secure = s.secure || s.login.CaFile != "" || s.certFile != ""
	if p != nil {
		usesTLS := p.TLS
		if s.Protocol == pubsub.HTTP {
			usesTLS = strings.HasPrefix(p.URL, "https:")
		}
		s.secure = s.secure || (usesTLS && !cmd.Flags().Changed("tls"))
		s.login.CaFile = cmp.Or(s.login.CaFile, p.CAFile)
	}
	if p != nil && s.Address == "" {
		if s.Address, err = p.Address(cmd.Context(), s.Protocol, s.secure, s.login.CaFile); err != nil {
			return err
		}
	}
	s.usesDefaultAddress = s.Address == ""
	s.Address = cmp.Or(s.Address, pubsub.DefaultAddress(s.Protocol, s.secure))

	local := command.LoadLocalNode(&config.Flags{})
	host, _, _ := net.SplitHostPort(s.Address) // the dial reports an invalid address
	if err := s.chooseLogin(p, local, host); err != nil {
		return err
	}
	if !s.secure {
		return nil
	}

	// Trust the local node's certificate only on a loopback address. With any other address, a Kafka client goes on to
	// connect to other hosts, whose names must be checked.
	if s.login.CaFile == "" && command.IsLoopback(host) {
		s.TLS = local.ClientTLS(host)
	} else if s.TLS, err = apiclient.ClientTLS(s.login.CaFile); err != nil {
		return err
	}
	return s.loadCertificate()
}

// chooseLogin sets the credentials and the tenant. A certificate on the command line takes precedence over the
// credentials of the profile and the environment.
func (s *serverFlags) chooseLogin(p *command.Profile, local command.LocalNode, host string) error {
	s.ByCertificate = s.certFile != "" && !s.login.HasCredentials()
	if !s.ByCertificate {
		if err := s.login.Complete(p, local, host); err != nil {
			return err
		}
		s.setCredentials()
		return nil
	}

	tenantInUserName := s.Protocol == pubsub.MQTT || s.Protocol == pubsub.Kafka
	if tenantInUserName && s.login.Tenant != "" {
		return command.Usagef("--tenant has no effect with a certificate over %s, where the certificate or its CA selects the tenant",
			s.Protocol)
	}
	s.Tenant = s.login.Tenant
	if p != nil {
		s.Tenant = cmp.Or(s.Tenant, p.Tenant)
	}
	return nil
}

// loadCertificate adds the client certificate, if there is one, to s.TLS.
func (s *serverFlags) loadCertificate() error {
	if s.certFile == "" {
		return nil
	}

	certificate, err := textfile.ReadKeyPair(s.certFile, cmp.Or(s.keyFile, s.certFile))
	if err != nil {
		return apiclient.UsageError{Err: fmt.Errorf("load the client certificate: %w", err)}
	}

	// With tls.Config.Certificates instead, the client would send no certificate if the broker lists only other CAs,
	// and might then be logged in as anonymous.
	s.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }
	return nil
}

// setCredentials passes the completed login on to the client.
func (s *serverFlags) setCredentials() {
	s.User, s.Password, s.Tenant = s.login.User, s.login.Password, s.login.Tenant
	if s.login.Token != "" {
		s.User = cmp.Or(s.User, "token") // the broker ignores the name
		s.Password = s.login.Token
	}
	if s.User == "" && s.Tenant+s.Password != "" {
		s.User = command.DefaultUser // an anonymous client can neither select a tenant nor give a password
	}
	if s.User == command.DefaultUser && s.Password == "" {
		s.Password = command.DefaultUser
	}
}

// clientError wraps a failure to reach the broker in a apiclient.ConnectError, which selects the exit code.
func (s *serverFlags) clientError(err error) error {
	if _, ok := errors.AsType[pubsub.DialError](err); !ok {
		return err
	}

	if s.TLS == nil && errors.Is(err, pubsub.ErrUnanswered) && speaksTLS(s.Address) {
		err = fmt.Errorf("%s uses TLS, but this command did not; add --tls, or --ca-file for a private CA", s.Address)
	} else if advice := s.tlsAdvice(err); advice != "" {
		err = fmt.Errorf("%w; %s", err, advice)
	} else if s.usesDefaultAddress {
		err = fmt.Errorf("%w; if the node uses TLS or another address, give --server, --ca-file and a login, "+
			"or store them with `trivium profile set`", err)
	}
	return apiclient.ConnectError{Err: err}
}

// tlsAdvice names the cause of a failed TLS handshake, or returns "".
func (s *serverFlags) tlsAdvice(err error) string {
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
	if s.TLS != nil && isClosed { // that is all the answer that a plain MQTT or Kafka port gives
		return "the broker closed the connection during the TLS handshake, so this port may not use TLS"
	}
	return apiclient.TLSAdvice(err)
}

// speaksTLS reports whether the server at an address answers the start of a TLS handshake with a certificate.
func speaksTLS(address string) (answered bool) {
	const timeout = 3 * time.Second
	probe := tls.Dialer{
		NetDialer: &net.Dialer{Timeout: timeout},
		Config: &tls.Config{
			InsecureSkipVerify: true, // the connection carries no data
			VerifyConnection: func(tls.ConnectionState) error {
				answered = true // the handshake may still fail for lack of a client certificate
				return nil
			},
		},
	}

	if conn, err := probe.DialContext(context.Background(), "tcp", address); err == nil {
		_ = conn.Close()
	}
	return answered
}

const idempotencyKey = "idempotency-key"

// httpHeaders are the headers that a publish over HTTP can have.
var httpHeaders = []string{"content-type", "content-encoding", idempotencyKey, "traceparent", "tracestate", kernel.HeaderDeliveryTime}

func pubCommand() *cobra.Command {
	var server serverFlags
	var to pubsub.Target
	var headers []string
	var file string
	var isJSON bool
	cmd := &cobra.Command{
		Use:   "pub NAME [MESSAGE]",
		Short: "Publish messages over AMQP, MQTT, Kafka or HTTP",
		Long: "Publish MESSAGE, the content of --file, or each line of standard input. NAME is a queue (AMQP),\n" +
			"a routing key (AMQP with --exchange) or a topic (MQTT, Kafka). The command succeeds once the\n" +
			"broker has confirmed every message.\n\n" +
			"With --json, standard input or --file holds messages as `sub -o json` and `queue search -o json` print\n" +
			"them. Over MQTT and with --exchange, you can leave out NAME, so that each keeps its topic or routing key.\n\n" +
			"Over HTTP, --to says what NAME is, and --header sets Content-Type, Content-Encoding,\n" +
			"Idempotency-Key, traceparent, tracestate or x-opt-delivery-time.\n\n" +
			"With --delay, a message to an MQTT topic is published to $delayed/SECONDS/NAME, and all subscribers\n" +
			"get it later. Any other message gets an x-opt-delivery-time, for which only quorum queues wait.",
		Example: "  trivium pub orders '{\"id\": 1}'\n" +
			"  trivium pub -p mqtt sensors/kitchen/temp 21.5\n" +
			"  seq 1000 | trivium pub -p kafka events --key user-7\n" +
			"  trivium pub -p http --to mqtt --retain lamps/7/state on",
		Args: func(cmd *cobra.Command, args []string) error {
			hasOwnNames := isJSON && (server.Protocol == pubsub.MQTT || to.Exchange != "")
			if hasOwnNames && len(args) == 0 && !cmd.Flags().Changed("delay") {
				return nil
			}
			return command.NeedName(2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := server.resolve(cmd, to.QoS); err != nil {
				return err
			}

			if to.Expiry != "" && server.Protocol != pubsub.HTTP {
				return command.Usagef("--expiry needs --protocol http")
			}

			if len(args) > 0 {
				to.Name = args[0]
			}
			if err := applyDelay(cmd, server.Protocol, &to); err != nil {
				return err
			}
			to.QueueUndeclared = func() {
				fmt.Fprintf(cmd.ErrOrStderr(),
					"No client has declared the queue %q, so a publish has created it.\n"+
						"It is deleted after 24 hours unless it is declared, bound or read.\n", to.Name)
			}
			to.UnknownField = func(line int, name string) {
				fmt.Fprintf(cmd.ErrOrStderr(), "trivium: warning: line %d: unknown field %.100q, which has no effect\n", line, name)
			}
			to.BothVersions = isJSON && !cmd.Flags().Changed("protocol")

			to.Blocked = func(reason string) {
				fmt.Fprintf(cmd.ErrOrStderr(), "The broker has blocked this publisher: %s. Waiting; see `trivium status`.\n",
					command.Cell(reason))
			}

			for _, h := range headers {
				name, value, ok := strings.Cut(h, "=")
				if !ok || name == "" {
					return command.Usagef("--header must be NAME=VALUE, not %q", h)
				}
				if server.Protocol == pubsub.HTTP && !slices.Contains(httpHeaders, strings.ToLower(name)) {
					return command.Usagef("over HTTP, --header takes only %s", strings.Join(httpHeaders, ", "))
				}
				if server.Protocol == pubsub.HTTP && strings.EqualFold(name, idempotencyKey) && len(args) == 1 && file == "" {
					// With one key for all lines of standard input, every line after the first would be
					// dropped as a duplicate.
					return command.Usagef("%s identifies one message; give MESSAGE or --file", name)
				}
				to.Headers = append(to.Headers, [2]string{name, command.ConvertHeader(name, value)})
			}

			ctx, cancel := context.WithCancelCause(cmd.Context())
			defer cancel(nil)

			collector.Tune(ctx) // the heap is small, so Go's default would collect all the time

			// The buffer lets the cases below send their one message before anything receives.
			payloads := pubsub.NewQueue()
			badInput := make(chan error, 1) // the messages before it are still confirmed
			switch {
			case len(args) == 2 && file != "":
				return command.Usagef("give either MESSAGE or --file")
			case len(args) == 2 && isJSON:
				return command.Usagef("--json reads standard input or --file, and takes no MESSAGE")
			case isJSON:
				in, err := openInput(cmd, file)
				if err != nil {
					return err
				}
				defer in.Close()
				go func() {
					defer close(payloads)
					badInput <- pubsub.ReadJSON(ctx, in, server.Protocol, &to, payloads)
				}()
			case len(args) == 2:
				payloads <- pubsub.Outgoing{Payload: []byte(args[1])}
				close(payloads)
			case file != "":
				payload, err := command.ReadFileUpTo(file, maxMessageFile)
				if err != nil {
					return apiclient.UsageError{Err: err}
				}
				payloads <- pubsub.Outgoing{Payload: payload}
				close(payloads)
			default:
				go readLines(ctx, cancel, cmd.InOrStdin(), payloads)
			}

			confirmed, err := pubsub.Publish(ctx, &server.Server, &to, payloads)
			// If reading the input has failed, that cause says more than the publisher's "context canceled".
			if ctx.Err() != nil {
				err = context.Cause(ctx)
			}
			if err == nil && isJSON {
				if err := <-badInput; err != nil {
					return fmt.Errorf("%w; confirmed before it: %s", err, apiclient.MessageCount(int64(confirmed)))
				}
			}
			if err != nil && server.Protocol == pubsub.MQTT && strings.ContainsAny(to.Name, "+#") {
				err = fmt.Errorf("the wildcards + and # are only for subscribing: %w", err)
			}
			if err != nil && confirmed > 0 {
				err = fmt.Errorf("after %d confirmed messages: %w", confirmed, err)
			}
			if _, isUnreachable := errors.AsType[pubsub.DialError](err); err != nil && isJSON && !isUnreachable {
				err = fmt.Errorf("%w; later messages were on their way, and some may be stored", err)
			}
			return server.clientError(err)
		},
	}

	server.register(cmd)
	f := cmd.Flags()
	f.StringVarP(&file, "file", "f", "", "publish this `file` as one message")
	f.BoolVar(&isJSON, "json", false, "read exported messages, with their keys, properties and headers")
	f.StringVar(&to.ContentType, "content-type", "", "content `type` of each message, such as application/json")
	f.StringArrayVarP(&headers, "header", "H", nil, "`NAME=VALUE` header or MQTT user property; may be repeated")
	f.StringVar(&to.Kind, "to", pubsub.ToQueue, "HTTP: `kind` of NAME: queue, mqtt or kafka")
	f.StringVar(&to.Expiry, "expiry", "", "HTTP: `duration` after which the message expires, such as 30s")
	command.DurationVar(f, &to.Delay, "delay", 0, "deliver each message this much later; not over Kafka")
	f.StringVarP(&to.Exchange, "exchange", "e", "", "AMQP: publish to this exchange; an unroutable message is an error")
	f.Uint8VarP(&to.QoS, "qos", "q", 1, "MQTT: QoS `level`")
	f.BoolVar(&to.Retain, "retain", false, "MQTT: publish a retained message")
	f.StringVarP(&to.Key, "key", "k", "", "Kafka: record key")
	return cmd
}

// openInput opens a file, or standard input if the name is empty.
func openInput(cmd *cobra.Command, file string) (io.ReadCloser, error) {
	if file == "" {
		return io.NopCloser(cmd.InOrStdin()), nil
	}
	in, err := os.Open(file)
	if err != nil {
		return nil, apiclient.UsageError{Err: err}
	}
	return in, nil
}

// applyDelay checks --delay. For an MQTT topic, it moves the delay into the name.
func applyDelay(cmd *cobra.Command, protocol string, to *pubsub.Target) error {
	if protocol == pubsub.HTTP {
		protocol = to.Kind
	}

	switch {
	case !cmd.Flags().Changed("delay"):
	case to.Delay < 0:
		return command.Usagef("--delay must not be negative")
	case protocol == pubsub.Kafka:
		return command.Usagef("--delay does not work over Kafka, whose records are never held")
	case protocol == pubsub.MQTT:
		seconds := (to.Delay + time.Second - 1) / time.Second // rounded up, so that no message is early
		to.Name, to.Delay = fmt.Sprintf("%s%d/%s", kernel.DelayedPrefix, seconds, to.Name), 0
		if _, _, err := kernel.CutDelay(to.Name, to.Retain); err != nil {
			return apiclient.UsageError{Err: err}
		}
	default:
		fmt.Fprintln(cmd.ErrOrStderr(), "Only quorum queues wait for the delay. Any other target gets the message at once.")
	}
	return nil
}

// maxLine limits a line of standard input, in bytes.
const maxLine = 128 << 20

// maxMessageFile limits the file of a message, in bytes. No protocol can be configured to accept more.
const maxMessageFile = 256 << 20

// readLines sends the lines of in to payloads and closes it. A read error cancels ctx.
func readLines(ctx context.Context, cancel context.CancelCauseFunc, in io.Reader, payloads chan<- pubsub.Outgoing) {
	defer close(payloads)
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLine)
	lines.Split(scanLinesOnce())
	for isFirst := true; lines.Scan(); isFirst = false {
		line := lines.Bytes()
		if isFirst { // a payload need not be text, so nothing is converted
			line = bytes.TrimPrefix(line, []byte("\uFEFF"))
		}

		if pubsub.Enqueue(ctx, payloads, pubsub.Outgoing{Payload: bytes.Clone(line)}) != nil {
			return
		}
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		cancel(command.ErrTooLarge("a line of standard input", maxLine))
	} else if err != nil {
		cancel(fmt.Errorf("read standard input: %w", err))
	}
}

// scanLinesOnce returns bufio.ScanLines, except that it does not search an unfinished line again after each read from a pipe.
func scanLinesOnce() bufio.SplitFunc {
	searched := 0
	return func(data []byte, atEOF bool) (advance int, line []byte, err error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}
		searched = 0
		return bufio.ScanLines(data, atEOF)
	}
}

func subCommand() *cobra.Command {
	var server serverFlags
	var from pubsub.Source
	var idle time.Duration
	var format, since, until string
	var verbose bool
	cmd := &cobra.Command{
		Use:   "sub NAME",
		Short: "Print messages received over AMQP, MQTT or Kafka",
		Long: "Print each message on its own line until interrupted. NAME is a queue (AMQP), a binding key\n" +
			"(AMQP with --exchange), a topic filter (MQTT) or a topic (Kafka).\n\n" +
			"A message from a queue is acknowledged after it is printed, which removes it from the queue.\n" +
			"To read a queue without consuming it, use --protocol kafka --from-beginning.",
		Example: "  trivium sub orders --count 1\n" +
			"  trivium sub -p mqtt 'sensors/#' --verbose\n" +
			"  trivium sub -p kafka orders --from-beginning --timeout 2s -o json\n" +
			"  trivium sub -p kafka orders --since 15m",
		Args: command.NeedName(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := server.resolve(cmd, from.QoS); err != nil {
				return err
			}
			if format != "text" && format != "json" {
				return command.Usagef("--output must be text or json, not %q", format)
			}
			if from.Limit < 0 || idle < 0 {
				return command.Usagef("--count and --timeout must not be negative")
			}
			if err := cmp.Or(setSince(&from, since), setUntil(&from, until)); err != nil {
				return err
			}

			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()

			timer := time.AfterFunc(time.Hour, stop)
			timer.Stop() // started once subscribed
			defer timer.Stop()

			restartTimer := func() {
				if idle > 0 {
					timer.Reset(idle)
				}
			}
			from.Name, from.Subscribed = args[0], func() {
				if verbose {
					fmt.Fprintf(cmd.ErrOrStderr(), "subscribed to %s over %s at %s\n", from.Name, server.Protocol, server.Address)
				}
				restartTimer()
			}

			collector.LimitCommand()
			received := 0
			err := pubsub.Subscribe(ctx, &server.Server, &from, func(m *pubsub.Message) error {
				timer.Stop() // a slow reader of the output is not an idle broker
				defer restartTimer()
				received++
				return printMessage(cmd.OutOrStdout(), m, format, verbose)
			})
			if err == nil && received < from.Limit {
				hint := ""
				if server.Protocol == pubsub.Kafka && !from.FromBeginning && since+until == "" {
					hint = "; to read earlier messages too, add --from-beginning"
				}
				return fmt.Errorf("received %d of %d messages%s", received, from.Limit, hint)
			}
			return server.clientError(err)
		},
	}

	server.register(cmd)
	f := cmd.Flags()
	f.IntVarP(&from.Limit, "count", "n", 0, "exit after this many messages, and fail if fewer arrive; 0 = no limit")
	command.DurationVar(f, &idle, "timeout", 0, "exit when no message has arrived for this long; 0 = never")
	cmd.Annotations = map[string]string{command.FormatsAnnotation: "text json"}
	f.StringVarP(&format, "output", "o", "text", "output `format`: text (the payload) or json (with metadata)")
	f.BoolVarP(&verbose, "verbose", "v", false, "print the topic or routing key before each payload, and report the subscription")
	f.StringVarP(&from.Exchange, "exchange", "e", "", "AMQP: bind a temporary queue to this exchange")
	f.Uint8VarP(&from.QoS, "qos", "q", 1, "MQTT: maximum QoS `level`")
	f.StringVarP(&from.Group, "group", "g", "", "Kafka: join this consumer group and commit offsets")
	f.BoolVar(&from.FromBeginning, "from-beginning", false, "Kafka topics and AMQP streams: start at the oldest message")
	f.StringVar(&since, "since", "", "Kafka: start at this `time`, such as 2026-01-31T12:00:00Z, or at an age such as 2h")
	f.StringVar(&until, "until", "", "Kafka: print the stored records from before this `time` or age, and exit")
	return cmd
}

// setSince applies the value of --since, if there is one.
func setSince(from *pubsub.Source, since string) (err error) {
	switch {
	case since == "":
		return nil
	case from.FromBeginning:
		return command.Usagef("give either --since or --from-beginning")
	case from.Group != "":
		return command.Usagef("--since has no effect with --group, which continues at its committed offsets; see `trivium group rewind`")
	}

	text, ok := command.ParseTime(since, time.Now())
	if !ok {
		return command.Usagef("--since must be a time such as 2026-01-31T12:00:00Z or an age such as 2h, not %q", since)
	}
	from.Since, err = time.Parse(time.RFC3339Nano, text)
	return err
}

// setUntil applies the value of --until, if there is one.
func setUntil(from *pubsub.Source, until string) error {
	text, err := command.TimeFlag("until", until, time.Now())
	if err != nil || text == "" {
		return err
	}
	from.Until, err = time.Parse(time.RFC3339Nano, text)

	switch {
	case from.Group != "":
		return command.Usagef("--until does not go with --group, which would commit the records that it leaves out")
	case !from.Until.After(from.Since):
		return command.Usagef("--until must be later than --since")
	}
	return err
}

// printMessage writes one line.
func printMessage(w io.Writer, m *pubsub.Message, format string, verbose bool) (err error) {
	switch {
	case format == "json":
		err = m.WriteJSON(w)
	case verbose:
		_, err = fmt.Fprintf(w, "%s %s\n", command.Cell(m.Topic), m.Payload)
	default:
		_, err = fmt.Fprintf(w, "%s\n", m.Payload)
	}
	return err
}
