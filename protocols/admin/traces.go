package admin

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

const (
	defaultTraceSeconds = 60
	// traceMemory is reserved for each node's part of a response.
	traceMemory = 4 << 20
)

// tracedPacket is an element of the packets of GET /api/packet-traces/{id}.
type tracedPacket struct {
	Time      time.Time `json:"time"`
	Node      string    `json:"node"`
	Protocol  string    `json:"protocol"`
	VHost     string    `json:"vhost"`
	User      string    `json:"user"`
	ClientID  string    `json:"client_id"`
	Peer      string    `json:"peer"`
	Direction string    `json:"direction"`
	Name      string    `json:"packet"`
	Size      int64     `json:"bytes"`
	Fields    string    `json:"fields"`
	Content   string    `json:"content,omitempty"`
	Hidden    bool      `json:"content_hidden,omitempty"` // the user may not read it
}

// postTrace is POST /api/packet-traces, which starts a packet trace on all nodes.
func postTrace(c *call) error {
	body := struct {
		VHost    string `json:"vhost"`
		User     string `json:"user"`
		ClientID string `json:"client_id"`
		Seconds  int32  `json:"seconds"`
	}{Seconds: defaultTraceSeconds}

	if err := c.read(&body); err != nil {
		return err
	}
	auditOf(c.r).add(fields{"vhost": clip(body.VHost, 256), "traced_user": clip(body.User, 256), "client_id": clip(body.ClientID, 256), "seconds": body.Seconds})
	filter := packettrace.Filter{Tenant: body.VHost, User: body.User, ClientID: body.ClientID}
	id, missing, err := c.s.status.StartTrace(c.r.Context(), c.user.Name, filter, time.Duration(body.Seconds)*time.Second)
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusCreated, fields{"id": id, "missing_nodes": append([]string{}, missing...)})
	return nil
}

// deleteTrace is DELETE /api/packet-traces/{id}, which stops a trace. Its last packets can still be read.
func deleteTrace(c *call) error {
	req := &statuspb.ReadTraceRequest{Id: url.PathEscape(c.args[0]), Owner: []byte(c.user.Name), Stop: true}
	if _, _, err := c.s.status.ReadTrace(c.r.Context(), req); err != nil {
		return err
	}
	return c.noContent()
}

// getTrace is GET /api/packet-traces/{id}. It returns the packets after the cursor, and frees those before it.
func getTrace(c *call) error {
	from, err := parseTraceCursor(c.r.URL.Query().Get("cursor"))
	if err != nil {
		return err
	}
	if err := c.reserve(traceMemory * int64(len(c.s.status.NodeNames()))); err != nil {
		return err
	}

	req := &statuspb.ReadTraceRequest{Id: url.PathEscape(c.args[0]), Owner: []byte(c.user.Name), From: from}
	parts, missing, err := c.s.status.ReadTrace(c.r.Context(), req)
	if err != nil {
		return err
	}

	ended, skipped := true, uint64(0)
	for _, part := range parts {
		from[part.Node] = part.Next
		ended = ended && part.Ended
		skipped += part.Skipped
	}

	cursor := url.Values{}
	for node, position := range from {
		cursor.Set(node, strconv.FormatUint(position, 10))
	}

	return c.writeJSON(fields{
		"packets": c.describePackets(parts), "cursor": cursor.Encode(), "ended": ended, "skipped": skipped, "missing_nodes": append([]string{}, missing...),
	})
}

// parseTraceCursor returns a position for each node.
func parseTraceCursor(cursor string) (map[string]uint64, error) {
	invalid := badRequest("cursor must be that of a previous response")
	values, err := url.ParseQuery(cursor)
	if err != nil {
		return nil, invalid
	}
	from := map[string]uint64{}
	for node := range values {
		from[node], err = strconv.ParseUint(values.Get(node), 10, 64)
		if err != nil || node != url.PathEscape(node) {
			return nil, invalid
		}
	}
	return from, nil
}

// describePackets merges the nodes' packets by time. A packet does not always name the queue or topic of
// its messages, so their content needs the permission to read everything in the tenant.
func (c *call) describePackets(parts []*statuspb.TracePart) []tracedPacket {
	readable := map[string]bool{}
	list := []tracedPacket{}
	for _, part := range parts {
		for _, p := range part.Packets {
			info := tracedPacket{
				Time: time.Unix(0, p.Time).UTC(), Node: part.Node, Protocol: p.Protocol, VHost: string(p.Tenant), User: string(p.User),
				ClientID: string(p.ClientId), Peer: p.Remote, Direction: p.Direction, Name: p.Name, Size: p.Size, Fields: p.Fields,
			}
			may, known := readable[info.VHost]
			if !known {
				may = c.s.broker.View.Directory().RightsOf(c.user.Identity(info.VHost), "").MayReadAll()
				readable[info.VHost] = may
			}
			if may {
				info.Content = p.Content
			}
			info.Hidden = info.Content != p.Content
			list = append(list, info)
		}
	}
	slices.SortStableFunc(list, func(a, b tracedPacket) int { return cmp.Compare(a.Time.UnixNano(), b.Time.UnixNano()) })
	return list
}
