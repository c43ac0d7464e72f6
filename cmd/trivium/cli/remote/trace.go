package remote

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// tracePoll is the time between reads of a trace that has few packets.
const tracePoll = 200 * time.Millisecond

func traceCommand(a *command.App) *cobra.Command {
	var user, clientID string
	var duration time.Duration
	cmd := a.Verb("trace", "Show the packets of a client or user", 0, 0, func(c *command.Client, _ []string) error {
		if user == "" && clientID == "" {
			return command.Usagef("trace: give --client-id or --of-user")
		}
		if a.Format != "table" && a.Format != "json" {
			return command.Usagef("trace: --output must be table or json")
		}

		interrupted, stop := signal.NotifyContext(c.Ctx, os.Interrupt, syscall.SIGTERM)
		defer stop()

		context.AfterFunc(interrupted, stop) // a second signal ends the process
		seconds := int32(min((duration+time.Second-1)/time.Second, math.MaxInt32))
		body := api.TraceSettings{VHost: a.Tenant, User: user, ClientID: clientID, Seconds: &seconds}
		var started api.StartedTrace
		if err := c.Do(api.StartTrace.Call(api.StartTraceRequest{Body: body}), &started); err != nil {
			return err
		}

		fmt.Fprintf(os.Stderr, "tracing for %v; press Ctrl-C to stop\n", duration)
		p := &tracePrinter{App: a, peers: map[string]bool{}, warned: map[string]bool{}}
		p.warnMissing(started.MissingNodes)
		return p.follow(interrupted, c, api.IDPath{ID: started.ID})
	})

	cmd.Long = "Show the AMQP, MQTT, Kafka or STOMP packets of one client or user on all nodes, including those of connections\n" +
		"that are open already and of refused logins. --tenant narrows the trace to one tenant. A STOMP client has no\n" +
		"client ID, so select it with --of-user.\n\n" +
		"This needs the administrator tag and is audited. Credentials are never shown. The content of messages is\n" +
		"shown if you may read everything in the client's tenant. With --output json, each line is a packet."
	cmd.Flags().StringVar(&clientID, "client-id", "", "MQTT or Kafka client `ID`, or AMQP connection name")
	cmd.Flags().StringVar(&user, "of-user", "", "`name` of the user whose connections to trace")
	command.DurationVar(cmd.Flags(), &duration, "duration", time.Minute, "length of the trace, at most 1h")
	cmd.Annotations = map[string]string{command.FormatsAnnotation: "table json"}
	return cmd
}

// tracePrinter prints the packets of a trace.
type tracePrinter struct {
	*command.App
	peers   map[string]bool // connections whose client has been named
	warned  map[string]bool
	skipped uint64
}

// follow prints packets until the trace ends. It stops the trace when interrupted is done.
func (p *tracePrinter) follow(interrupted context.Context, c *command.Client, trace api.IDPath) error {
	stop := interrupted.Done()
	for cursor := ""; ; {
		var page struct {
			api.TracedPackets
			Packets command.RawList `json:"packets"`
		}

		if err := c.Do(api.ReadTrace.Call(api.ReadTraceRequest{IDPath: trace, Cursor: cursor}), &page); err != nil {
			return err
		}

		for _, packet := range page.Packets {
			if err := p.printPacket(packet); err != nil {
				_ = c.Change(api.StopTrace.Call(trace)) // it ends by itself otherwise
				return err
			}
		}

		if page.Skipped > p.skipped {
			fmt.Fprintf(os.Stderr, "trivium: skipped %d packets that came faster than they could be shown\n",
				page.Skipped-p.skipped)
			p.skipped = page.Skipped
		}
		p.warnMissing(page.MissingNodes)
		if page.Ended {
			return nil
		}

		cursor = page.Cursor
		select {
		case <-stop:
			stop = nil
			if err := c.Change(api.StopTrace.Call(trace)); err != nil {
				return err
			}
		case <-time.After(tracePoll / time.Duration(1+len(page.Packets)/100)):
		}
	}
}

func (p *tracePrinter) warnMissing(nodes []string) {
	for _, node := range nodes {
		p.warnOnce("node " + command.Cell(node) + " does not answer; the packets of its clients may be missing")
	}
}

func (p *tracePrinter) warnOnce(text string) {
	if !p.warned[text] {
		p.warned[text] = true
		fmt.Fprintln(os.Stderr, "trivium: "+text)
	}
}

func (p *tracePrinter) printPacket(raw json.RawMessage) error {
	if p.Format == "json" {
		_, err := fmt.Fprintf(p.Out, "%s\n", raw)
		return err
	}

	var packet api.TracedPacket
	if err := json.Unmarshal(raw, &packet); err != nil {
		return err
	}
	prefix := packet.Time.Local().Format("15:04:05.000") + " " + command.Cell(packet.Peer)
	if !p.peers[packet.Peer] {
		p.peers[packet.Peer] = true
		fmt.Fprintf(p.Out, "%s    %s client %q, user %q, tenant %q, node %s\n",
			prefix, packet.Protocol, packet.ClientID, packet.User, packet.VHost, command.Cell(packet.Node))
	}
	if packet.Hidden {
		p.warnOnce(fmt.Sprintf("the content of messages is hidden, because you may not read everything in tenant %q",
			packet.VHost))
	}

	arrow := map[string]string{"in": "->", "out": "<-", "event": "--"}[packet.Direction]
	line := slices.DeleteFunc([]string{prefix, arrow, packet.Name, packet.Fields, packet.Content}, func(s string) bool {
		return s == ""
	})
	_, err := fmt.Fprintln(p.Out, strings.Join(line, " "))
	return err
}
