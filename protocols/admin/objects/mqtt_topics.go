package objects

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

const (
	// maxWatchSeconds limits the duration of a watch (see watchTopics). The watch then ends before rest.WriteTimeout,
	// and the client's next request has its login checked again.
	maxWatchSeconds = 45
	// watchedPayload is how many bytes of a payload a watch of a filter shows. The broker keeps a few bytes more, so
	// that describePayload can see whether the limit would cut a UTF-8 character in half.
	watchedPayload = 250
	// wholePayload replaces watchedPayload in a watch of one topic.
	wholePayload = 256<<10 - utf8.UTFMax
	// minWatchInterval is the shortest time between two lines. It bounds the work that a watch causes.
	minWatchInterval = 25 * time.Millisecond
)

// watchTopics subscribes to a filter for some seconds, and writes a line
// of JSON once it has subscribed and then each second, or sooner if many topics have messages.
func watchTopics(c *request.HTTPCaller, req *api.WatchTopicsRequest) error {
	seconds, err := intParameter("seconds", req.Seconds, 1, 1, maxWatchSeconds)
	if err != nil {
		return err
	}
	if req.Topic != "" && req.Filter+req.Search+req.Whole != "" {
		return rest.BadRequest("give either filter or topic; search and whole apply to a filter")
	}
	if !c.Watches.Start(c.User.Name) {
		return rest.NewError(http.StatusTooManyRequests, "too_many_requests", "Too many topic trees are open; close one")
	}
	defer c.Watches.Finish(c.User.Name)

	ctx, cancel := context.WithCancel(c.Ctx)
	defer cancel()
	conn, err := c.Broker.Connect(c.User.Identity(req.VHost), c.Info(), func(error) { cancel() })
	if err != nil {
		return err
	}
	defer conn.Close()

	w, err := startWatch(ctx, conn, req)
	if err != nil {
		return err
	}
	defer w.Close()

	c.ReleaseMemory() // the tenant is charged instead, and the user's other requests need not wait
	rest.SetJSONHeaders(c.Writer)
	c.Header().Set("Content-Type", "application/x-ndjson")
	c.Header().Set("X-Accel-Buffering", "no") // nginx would hold the lines back
	streamActivity(ctx, c.Writer, w, seconds, req)
	return nil
}

func startWatch(ctx context.Context, conn *broker.Conn, req *api.WatchTopicsRequest) (*broker.TopicWatch, error) {
	if req.Topic != "" {
		return conn.WatchTopic(ctx, req.Topic)
	}

	options := broker.WatchOptions{Select: topicSearch(req.Search)}
	if req.Whole != "" {
		options.Whole = func(topic string) bool { return strings.Contains(topic, req.Whole) }
	}
	return conn.WatchTopics(ctx, cmp.Or(req.Filter, "#"), options)
}

// streamActivity writes the lines of a watch. It ends early, without reporting an error, if the client leaves or loses
// its permission. The client's next request then gets the error.
func streamActivity(ctx context.Context, out http.ResponseWriter, w *broker.TopicWatch, seconds int, req *api.WatchTopicsRequest) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	last := time.Now()
	for n := 0; ; {
		topics, omitted, err := w.Take()
		if err != nil {
			return
		}
		now := time.Now()
		line := api.TopicActivityLine{
			Millis:  now.Sub(last).Milliseconds(),
			Topics:  describeActivity(topics, req),
			Omitted: omitted,
		}
		last = now
		if json.NewEncoder(out).Encode(line) != nil || http.NewResponseController(out).Flush() != nil || n == seconds {
			return
		}

		select {
		case <-tick.C:
			n++
		case <-w.Filling():
			time.Sleep(time.Until(last.Add(minWatchInterval)))
		case <-ctx.Done():
			return
		}
	}
}

func describeActivity(topics map[string]*broker.TopicActivity, req *api.WatchTopicsRequest) []api.TopicActivity {
	list := make([]api.TopicActivity, 0, len(topics))
	for name, a := range topics {
		limit := watchedPayload
		if req.Topic != "" || (req.Whole != "" && strings.Contains(name, req.Whole) && len(a.Value) == a.Size) {
			limit = wholePayload
		}

		item := api.TopicActivity{
			Topic:           name,
			Messages:        1,
			ContentType:     a.ContentType,
			ContentEncoding: a.ContentEncoding,
		}
		for _, value := range a.Earlier {
			item.Excerpt = describePayload(value, limit)
			list = append(list, item)
		}

		item.Messages = a.Messages - int64(len(a.Earlier))
		item.Excerpt = describePayload(a.Value, limit)
		item.Bytes = a.Size
		item.Retain = a.Retain
		list = append(list, item)
	}
	return list
}
