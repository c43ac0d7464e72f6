package retained

import (
	"bytes"
	"context"

	"github.com/trivium-mq/trivium/kernel/delivery/retained/retainedpb"
	"github.com/trivium-mq/trivium/kernel/rules/brokerlink"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// linkBytes is the average size of the messages up to which Links reads all that a tenant may have.
const linkBytes = 1 << 10

// Links returns the links of a tenant by ID, at most Limits.Links of them. isComplete is false if there may be more, or if
// their messages are too large to read. Links checks no permissions. Errors: CodeUnavailable.
func (s *Service) Links(ctx context.Context, t *metacache.Tenant) (links []brokerlink.Link, isComplete bool, err error) {
	const pageMessages, pageBytes = 1024, 1 << 20
	req := &retainedpb.PageRequest{
		Scope:       []byte(Scope(t)),
		Filter:      []byte(brokerlink.Topic("+")),
		MaxMessages: pageMessages,
		MaxBytes:    pageBytes,
	}

	limit := s.cfg.Limits.Links
	for budget := int64(limit) * linkBytes; budget > 0; {
		page, err := s.home(t).Page(ctx, req)
		if err != nil {
			return nil, false, unavailable(err)
		}

		for _, m := range page.Messages {
			if m.Record != nil { // a large message is not sent
				budget -= m.Size
			}
			switch id := brokerlink.ID(string(m.Name)); {
			case id == "":
				budget -= int64(len(m.Name))
			case len(links) == limit:
				return links, false, nil
			default:
				links = append(links, linkOf(id, m))
			}
		}

		if !page.More {
			return links, true, nil
		}
		req.From = page.Next
	}
	return links, false, nil
}

func linkOf(id string, m *retainedpb.Message) brokerlink.Link {
	link := brokerlink.Link{ID: id, State: brokerlink.Unknown}
	if m.Record == nil {
		return link
	}

	r := m.Record.Kernel()
	link.Since = max(r.Timestamp, 0)
	switch string(bytes.TrimSpace(r.Value)) {
	case "1":
		link.State = brokerlink.Up
	case "0":
		link.State = brokerlink.Down
	}
	return link
}
