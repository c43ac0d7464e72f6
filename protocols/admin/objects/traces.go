package objects

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

const (
	defaultTraceSeconds = 60
	// traceMemory is reserved for each node's part of a response.
	traceMemory = 4 << 20
)

// postTrace starts a packet trace on all nodes.
func postTrace(c *request.Caller, req *api.StartTraceRequest) (*api.StartedTrace, error) {
	body := &req.Body
	seconds := *cmp.Or(body.Seconds, new(int32(defaultTraceSeconds)))
	c.Audit(request.Fields{
		"vhost":       rest.Clip(body.VHost, 256),
		"traced_user": rest.Clip(body.User, 256),
		"client_id":   rest.Clip(body.ClientID, 256),
		"seconds":     seconds,
	})

	filter := packettrace.Filter{Tenant: body.VHost, User: body.User, ClientID: body.ClientID}
	id, missing, err := c.Status.StartTrace(c.Ctx, c.User.Name, filter, time.Duration(seconds)*time.Second)
	if err != nil {
		return nil, err
	}
	return &api.StartedTrace{ID: id, MissingNodes: request.NonNil(missing)}, nil
}

// deleteTrace stops a trace. Its last packets can still be read.
func deleteTrace(c *request.Caller, req *api.IDPath) (api.NoContent, error) {
	read := &statuspb.ReadTraceRequest{Id: url.PathEscape(req.ID), Owner: []byte(c.User.Name), Stop: true}
	if _, _, err := c.Status.ReadTrace(c.Ctx, read); err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, nil
}

// getTrace returns the packets after the cursor, and frees those before it.
func getTrace(c *request.Caller, req *api.ReadTraceRequest) (*api.TracedPackets, error) {
	from, err := parseTraceCursor(req.Cursor)
	if err != nil {
		return nil, err
	}
	if err := c.Reserve(traceMemory * int64(len(c.Status.NodeNames()))); err != nil {
		return nil, err
	}

	read := &statuspb.ReadTraceRequest{Id: url.PathEscape(req.ID), Owner: []byte(c.User.Name), From: from}
	parts, missing, err := c.Status.ReadTrace(c.Ctx, read)
	if err != nil {
		return nil, err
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

	return &api.TracedPackets{
		Packets:      describePackets(c, parts),
		Cursor:       cursor.Encode(),
		Ended:        ended,
		Skipped:      skipped,
		MissingNodes: request.NonNil(missing),
	}, nil
}

// parseTraceCursor returns a position for each node.
func parseTraceCursor(cursor string) (map[string]uint64, error) {
	invalid := rest.BadRequest("cursor must be that of a previous response")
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

// describePackets merges the nodes' packets by time. A packet does not always name the queue or topic of its messages,
// so the content is shown only to a user who may read everything in the tenant.
func describePackets(c *request.Caller, parts []*statuspb.TracePart) []api.TracedPacket {
	readable := map[string]bool{}
	list := []api.TracedPacket{}
	for _, part := range parts {
		for _, p := range part.Packets {
			info := api.TracedPacket{
				Time:      time.Unix(0, p.Time).UTC(),
				Node:      part.Node,
				Protocol:  p.Protocol,
				VHost:     string(p.Tenant),
				User:      string(p.User),
				ClientID:  string(p.ClientId),
				Peer:      p.Remote,
				Direction: p.Direction,
				Name:      p.Name,
				Size:      p.Size,
				Fields:    p.Fields,
			}
			may, known := readable[info.VHost]
			if !known {
				may = c.Broker.View.Directory().RightsOf(c.User.Identity(info.VHost), "").MayReadAll()
				readable[info.VHost] = may
			}
			if may {
				info.Content = p.Content
			}
			info.Hidden = info.Content != p.Content
			list = append(list, info)
		}
	}
	slices.SortStableFunc(list, func(a, b api.TracedPacket) int { return cmp.Compare(a.Time.UnixNano(), b.Time.UnixNano()) })
	return list
}
