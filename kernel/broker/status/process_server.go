package status

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/metasvc/catalogpb"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// clientSampleAge is how long the samples of connections and channels are kept. Only queries
// sample them, because that takes a system call for each connection.
const clientSampleAge = 2 * time.Minute

// processServer implements statuspb.ProcessServer.
type processServer struct {
	s       *Service
	started time.Time

	protocols series[kernel.Protocol]
	exchanges series[ExchangeName]
	clients   series[clientKey]
}

// clientKey identifies a channel, or with channel 0 a connection.
type clientKey struct {
	connection kernel.ConnectionID
	channel    int
}

// bufferingSocket is the kernel.Socket of a connection that holds messages of which there is no other copy.
type bufferingSocket interface {
	// Backlog returns the fields of a statuspb.Backlog. It is called from any goroutine.
	Backlog() (ready, unacked, unsentBytes int64)
}

// Connections implements statuspb.ProcessServer. It omits the connections of API requests.
func (s *processServer) Connections(_ context.Context, req *statuspb.ConnectionsRequest) (*statuspb.ConnectionList, error) {
	ids := map[kernel.ConnectionID]bool{}
	for _, id := range req.Ids {
		ids[kernel.ConnectionID(id)] = true
	}

	matches := func(want []byte, got string) bool { return len(want) == 0 || string(want) == got }
	out, now := &statuspb.ConnectionList{}, time.Now()
	for _, c := range s.s.cfg.Clients.Connections() {
		identity, info := c.Identity(), c.Info()
		if info.Request || (len(ids) > 0 && !ids[c.ID()]) ||
			!matches(req.Tenant, identity.Tenant) || !matches(req.User, identity.User) {
			continue
		}

		name := fmt.Sprintf("%v -> %v", info.Remote, info.Local)
		if !matches(req.Name, name) {
			continue
		}

		consumers := c.Consumers.List()
		x := &statuspb.Connection{
			Id:            uint64(c.ID()),
			Node:          s.s.name,
			Tenant:        []byte(identity.Tenant),
			User:          []byte(identity.User),
			Protocol:      string(info.Protocol),
			Version:       info.Version,
			Name:          name,
			ClientId:      []byte(info.ClientID),
			Remote:        NewAddress(info.Remote),
			Local:         NewAddress(info.Local),
			Mechanism:     []byte(info.Mechanism),
			Heartbeat:     int32(info.Heartbeat / time.Second),
			Connected:     c.Connected.UnixMilli(),
			Closing:       c.Closing,
			ConsumerCount: int32(len(consumers)),
		}

		// Name is always the pair of addresses. The adapter's own name is sent only if it differs.
		if info.Name != name {
			x.GivenName = []byte(info.Name)
		}
		if tls := &info.TLS; info.Secure {
			x.Tls = &statuspb.TLS{
				Version:     tls.Version,
				Cipher:      tls.Cipher,
				PeerSubject: []byte(tls.PeerSubject),
				PeerIssuer:  []byte(tls.PeerIssuer),
			}
		}
		if req.Traffic {
			x.Properties = catalogpb.NewArguments(info.Properties)
			s.addTraffic(x, info.Socket, info.Channels, now)
		}

		if socket, ok := info.Socket.(bufferingSocket); ok && req.Backlog {
			x.Backlog = &statuspb.Backlog{}
			x.Backlog.Ready, x.Backlog.Unacked, x.Backlog.UnsentBytes = socket.Backlog()
		}

		if req.Consumers {
			for _, c := range consumers {
				addr, opt := c.Address(), c.Options()
				x.Consumers = append(x.Consumers, &statuspb.Consumer{
					Address:    kernelpb.NewGroupAddress(addr),
					Tag:        []byte(opt.Tag),
					Channel:    int32(opt.Channel),
					Prefetch:   int32(opt.Prefetch),
					AutoSettle: opt.AutoSettle,
					Exclusive:  opt.Exclusive,
					Pull:       opt.Pull,
					Arguments:  catalogpb.NewArguments(opt.Arguments),
				})
			}
		}
		out.Connections = append(out.Connections, x)
	}
	return out, nil
}

// addTraffic adds the counters of a connection's socket and channels. Both may be nil.
func (s *processServer) addTraffic(x *statuspb.Connection, socket kernel.Socket, channels kernel.ChannelLister, now time.Time) {
	id := kernel.ConnectionID(x.Id)
	if socket != nil {
		received, sent := socket.Bytes()
		x.Traffic = s.clients.measure(clientKey{id, 0}, now, counts{
			statuspb.BytesIn:  int64(received),
			statuspb.BytesOut: int64(sent),
		})
	}
	if channels == nil {
		return
	}

	for _, ch := range channels.Channels() {
		var links []*statuspb.Link
		for _, l := range ch.Links {
			links = append(links, &statuspb.Link{Name: []byte(l.Name), Address: []byte(l.Address), Receives: l.Receives})
		}

		x.Channels = append(x.Channels, &statuspb.Channel{
			Number:      int32(ch.Number),
			Consumers:   int32(ch.Consumers),
			Unsettled:   int32(ch.Unsettled),
			Prefetch:    int32(ch.Prefetch),
			Confirms:    ch.Confirms,
			Unconfirmed: int32(ch.Unconfirmed),
			Links:       links,
			Measure: s.clients.measure(clientKey{id, ch.Number}, now, counts{
				statuspb.Published: int64(ch.Published),
				statuspb.Confirmed: int64(ch.Confirmed),
				statuspb.Delivered: int64(ch.Delivered),
				statuspb.Settled:   int64(ch.Settled),
			}),
		})
	}
}

// NewAddress splits a, which may be nil, into host and port.
func NewAddress(a net.Addr) *statuspb.Address {
	if tcp, ok := a.(*net.TCPAddr); ok && tcp != nil {
		return &statuspb.Address{Host: tcp.IP.String(), Port: int32(tcp.Port)}
	}
	if a == nil {
		return nil
	}
	return &statuspb.Address{Host: a.String()}
}

// CloseConnection implements statuspb.ProcessServer.
func (s *processServer) CloseConnection(_ context.Context, req *statuspb.CloseRequest) (*kernelpb.Empty, error) {
	return &kernelpb.Empty{}, s.s.cfg.Clients.CloseConnection(kernel.ConnectionID(req.Id), string(req.Reason))
}

// Usage implements statuspb.ProcessServer.
func (s *processServer) Usage(_ context.Context, req *statuspb.UsageRequest) (*statuspb.UsageCounts, error) {
	return s.s.cfg.Clients.Usage(string(req.Tenant), string(req.User), req.WithinTenant), nil
}

// Exchanges implements statuspb.ProcessServer.
func (s *processServer) Exchanges(context.Context, *kernelpb.Empty) (*statuspb.ExchangeList, error) {
	return &statuspb.ExchangeList{Exchanges: s.s.LocalExchangeTraffic()}, nil
}

// Node implements statuspb.ProcessServer.
func (s *processServer) Node(context.Context, *kernelpb.Empty) (*statuspb.NodeFigures, error) {
	figures := &statuspb.NodeFigures{}
	if fn := s.s.figures.Load(); fn != nil {
		figures = (*fn)()
	}
	figures.Name, figures.Uptime = s.s.name, time.Since(s.started).Milliseconds()
	figures.Connections = s.s.cfg.Clients.Count()
	for _, recent := range s.s.cfg.Node.Discards.Recent() {
		figures.Discards = append(figures.Discards, statuspb.NewRecentDiscards(&recent))
	}
	for _, recent := range s.s.cfg.Events.Refusals.Recent() {
		figures.Refusals = append(figures.Refusals, statuspb.NewRecentRefusals(&recent))
	}
	for _, failure := range s.s.cfg.Node.Failures() {
		figures.Failures = append(figures.Failures, statuspb.NewFailure(&failure))
	}
	for _, path := range s.s.cfg.Node.SetAside() {
		figures.SetAside = append(figures.SetAside, []byte(path))
	}

	alarms := s.s.cfg.Node.Alarms.Load()
	if alarms.LowDisk.On {
		dir, size, _ := s.s.cfg.Node.DiskUsage()
		figures.DiskSize = size
		figures.DiskOwn = vfs.Used(dir)
		figures.DiskToFree = s.s.cfg.Node.BytesToFree()
	}

	figures.AlarmsSince = map[string]int64{}
	for resource, state := range map[string]alarm.State{
		"memory":   alarms.Memory,
		"replicas": alarms.Replicas,
		"disk":     alarms.Disk,
	} {
		if state.On {
			figures.AlarmsSince[resource] = state.Since.UnixMilli()
		}
	}
	return figures, nil
}

// Totals implements statuspb.ProcessServer.
func (s *processServer) Totals(_ context.Context, req *statuspb.TotalsRequest) (*statuspb.NodeTotals, error) {
	out := &statuspb.NodeTotals{Traffic: []*statuspb.Traffic{s.traffic(time.Now())}}
	if req.Past {
		out.Traffic = append(out.Traffic, s.s.totals.pastTraffic()...)
	}
	for _, l := range s.s.leaders() {
		if req.Exact {
			out.Groups = append(out.Groups, l.totals(nil))
		} else if sum := l.sampled.Load(); sum != nil {
			out.Groups = append(out.Groups, sum)
		}
	}

	if !req.Exact {
		return out, nil
	}
	out.Connections = s.s.cfg.Clients.Count()
	if u := s.s.cfg.Publish.Unrouted(); u != nil {
		out.Unrouted = &statuspb.Unrouted{Tenant: []byte(u.Tenant), Topic: []byte(u.Topic), Time: u.Time.UnixMilli()}
	}

	for _, c := range s.s.cfg.Clients.Connections() {
		if info := c.Info(); info.Channels != nil {
			out.Channels += int64(len(info.Channels.Channels()))
		}
	}
	return out, nil
}

// traffic returns the counters of this node's clients.
func (s *processServer) traffic(now time.Time) *statuspb.Traffic {
	t := &statuspb.Traffic{
		Node:      s.s.name,
		Started:   s.started.UnixNano(),
		Measured:  int64(now.Sub(s.started)),
		Protocols: map[string]*statuspb.Measure{},
	}
	for p, c := range s.s.cfg.Traffic.All() {
		if !s.protocols.has(p) { // its first client connected since the last sample
			s.protocols.record(p, now.Add(-min(sampleEvery/2, now.Sub(s.started))), counts{})
		}
		t.Protocols[string(p)] = s.protocols.measure(p, now, counts{
			statuspb.Published: int64(c.In.Load()),
			statuspb.Delivered: int64(c.Out.Load()),
			statuspb.Settled:   int64(c.Settled.Load()),
			statuspb.Confirmed: int64(c.Confirmed.Load()),
			statuspb.Returned:  int64(c.Returned.Load()),
			statuspb.Opened:    int64(c.Opened.Load()),
			statuspb.Closed:    int64(c.Closed.Load()),
		})
	}

	discards := s.s.cfg.Node.Discards
	t.Protocols[""] = s.protocols.measure("", now, counts{
		statuspb.Redelivered: int64(s.s.redelivered()),
		statuspb.Dropped:     int64(discards.Count(kernel.DiscardUnroutable) + discards.Count(kernel.DiscardNoSubscribers)),
	})
	return t
}

func (s *processServer) sample(now time.Time) {
	s.s.LocalExchangeTraffic()
	s.exchanges.prune(now.Add(-sampleEvery))
	s.clients.prune(now.Add(-clientSampleAge))
}
