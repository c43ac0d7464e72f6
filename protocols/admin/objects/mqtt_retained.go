package objects

import (
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func retainedMemory(info *api.Retained) int {
	return messageBytes + len(info.Topic) + len(info.Payload)
}

// listRetained lists retained messages. It pages by topic name, because there may be millions of retained messages.
func listRetained(c *request.HTTPCaller, req *api.ListRetainedRequest) error {
	limits, err := parseBrowseLimits(req.MessageLimits)
	if err != nil {
		return err
	}
	filters, err := retainedFilters(req)
	if err != nil {
		return err
	}
	if err := c.Reserve(messagesMemory); err != nil {
		return err
	}

	messages := []api.Retained{}
	bytes := 0
	more := false
	add := func(topic string, r *kernel.Record) bool {
		// The limits are checked at the next message, so more is set only if another message exists.
		more = len(messages) == limits.count || bytes >= maxBrowseBytes
		if more {
			return false
		}

		info := describeRetained(topic, r, limits.truncate)
		messages = append(messages, info)
		bytes += retainedMemory(&info)
		return true
	}
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error {
		for _, filter := range filters {
			if err := c.Broker.Retained.Browse(c.Ctx, conn.Client, filter, req.After, add); err != nil || more {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return writeMessages(c, api.RetainedMessages{More: more}, messages, retainedMemory, func(m *api.Retained) *string {
		return &m.Payload
	})
}

// describeRetained returns a retained message as the API lists it, with its payload cut as by describePayload.
func describeRetained(topic string, r *kernel.Record, truncate int) api.Retained {
	info := api.Retained{
		Topic:     topic,
		QoS:       1, // unless a header gives another
		Timestamp: max(r.Timestamp, 0),
		Excerpt:   describePayload(r.Value, truncate),
	}

	for _, h := range r.Headers {
		switch { // a device may spell its user properties as HTTP does
		case strings.EqualFold(h.Key, kernel.HeaderContentType):
			info.ContentType = string(h.Value[:min(len(h.Value), kernel.MaxName)])
		case strings.EqualFold(h.Key, kernel.HeaderContentEncoding):
			info.ContentEncoding = string(h.Value[:min(len(h.Value), kernel.MaxName)])
		case h.Key == kernel.HeaderQoS:
			if qos, err := strconv.Atoi(string(h.Value)); err == nil {
				info.QoS = qos
			}
		case h.Key == kernel.HeaderExpiresAt:
			if expiresAt, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil {
				info.ExpiresAt = expiresAt
			}
		}
	}
	return info
}

// deleteRetained deletes a retained message as MQTT does, by publishing an empty retained message. That message is routed
// like any other, so subscribers and bound queues receive it.
func deleteRetained(c *request.Caller, req *api.RetainedPath) (api.NoContent, error) {
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		result := make(publishResult, 1)
		p := conn.Publisher(result)
		defer p.Close()
		if _, err := p.Retain(req.Topic, emptyRetained(req.Topic), 0); err != nil {
			return err
		}
		return result.wait(c)
	})
	return api.NoContent{}, err
}
