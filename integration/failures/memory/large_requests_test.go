package memory

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	mqttwire "github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

const (
	// floodConnections send each large request floodRepeats times.
	floodConnections = 3
	floodRepeats     = 3
	// floodSamples bounds how long one request is observed, in measurements of the heap.
	floodSamples = 20
)

// flood is a node whose tenant "noisy" sends requests at their size limits and reads no response.
type flood struct {
	victim
	broker *harness.Broker
	quiet  *amqp.Channel
}

func startFlood(t *testing.T) *flood {
	b := harness.StartAlone(t, "--memory-limit", fmt.Sprint(hostileLimit))
	f := &flood{victim: victim{t: t, at: b.Addresses, quota: -1}, broker: b}
	f.at.API().Must(t, "PUT", "users/noisy", `{"password":"pw","tags":"policymaker"}`)
	f.recreate()

	f.connectQuietTenant()
	return f
}

func (f *flood) connectQuietTenant() {
	_, f.quiet = f.at.DialAMQP(f.t)
	harness.Must(f.t, f.quiet.Confirm(false))
	harness.Declare(f.t, f.quiet, "quiet")
}

// dropBacklog restarts the node if it is still handling the requests of closed connections. A request for 200,000 groups
// takes long, and the next requests would only wait behind it instead of being tested.
func (f *flood) dropBacklog(t *testing.T) {
	for range floodSamples / 4 {
		if harness.Get[[]struct{ Kinds map[string]int64 }](t, f.at.API(), "memory/noisy")[0].Kinds["connections"] == 0 {
			return
		}
		liveHeap(t, f.at)
	}

	t.Log("the node is still handling requests, and is restarted")
	f.broker.Kill()
	f.broker.Run()
	f.connectQuietTenant()
}

// liveHeap returns the bytes that a collection leaves, and all bytes that the node has allocated.
func liveHeap(t *testing.T, at harness.Addresses) (live, allocated int64) {
	at.API().Must(t, "GET", "/debug/pprof/heap?gc=1", nil)
	page := at.Metrics(t)
	marked, _ := harness.SumSeries(page, "go_memstats_heap_alloc_bytes")
	total, _ := harness.SumSeries(page, "go_memstats_alloc_bytes_total")
	return int64(marked), int64(total)
}

// send writes login and then request to several connections, without reading. Until the node has come to rest, it checks
// the heap, and that the quiet tenant can publish.
func (f *flood) send(t *testing.T, address string, connections int, login func(i int) []byte, request []byte) {
	for i := range connections {
		c, err := net.Dial("tcp", address)
		harness.Must(t, err)
		defer c.Close()

		stream := append(net.Buffers{login(i)}, slices.Repeat(net.Buffers{request}, floodRepeats)...)
		go func() { _, _ = stream.WriteTo(c) }() // the node may close the connection
	}

	var peak, previous int64
	for range floodSamples {
		harness.PublishConfirmed(t, f.quiet, "", "quiet", amqp.Publishing{})
		live, allocated := liveHeap(t, f.at)
		peak = max(peak, live)
		if allocated-previous < 8<<20 {
			break
		}
		previous = allocated
	}

	t.Logf("%d bytes, %d MiB of live heap", len(request), peak>>20)
	if peak > hostileLimit {
		t.Errorf("got %d MiB of live heap, want at most %d", peak>>20, hostileLimit>>20)
	}
}

func TestLargeRequestsWithUnreadResponsesKeepToTheMemoryLimit(t *testing.T) {
	slow.Skip(t)
	t.Run("Kafka", floodKafka)
	t.Run("MQTT", floodMQTT)
	t.Run("HTTP", floodHTTP)
}

func TestUnfinishedKafkaRequestsOfManyConnectionsKeepToTheMemoryLimit(t *testing.T) {
	slow.Skip(t)
	const size = 1 << 20
	f := startFlood(t)
	unfinished := slices.Concat(kafkaLogin(0), binary.BigEndian.AppendUint32(nil, size), make([]byte, size-1))

	f.send(t, f.at.Kafka, 300, func(int) []byte { return unfinished }, nil)

	f.awaitRelease("unfinished requests")
}

func kafkaFrames(requests ...kmsg.Request) (b []byte) {
	for _, req := range requests {
		b = append(b, kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)...)
	}
	return b
}

func kafkaLogin(int) []byte {
	return kafkaFrames(
		&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"},
		&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00noisy:noisy\x00pw")},
	)
}

// kafkaLimit returns the size limit of a request in bytes, as docs/reference/kafka.md gives it.
func kafkaLimit(key kmsg.Key) int {
	switch key {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate:
		return 64 << 10
	case kmsg.JoinGroup, kmsg.SyncGroup, kmsg.OffsetCommit, kmsg.TxnOffsetCommit:
		return 8 << 20
	}
	return 1 << 20 // Produce has its limit of 100,000 partitions at about this size
}

func floodKafka(t *testing.T) {
	f := startFlood(t)
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), f.at.DialKafka(t))
	harness.Must(t, err)
	f.addLargeGroup(t)

	t.Run("many connections", func(t *testing.T) {
		request := kafkaFrames(&kmsg.DescribeGroupsRequest{Groups: slices.Repeat([]string{"0"}, 4000)})
		f.send(t, f.at.Kafka, 300, kafkaLogin, slices.Repeat(request, 4))
	})

	for _, supported := range versions.ApiKeys {
		key := kmsg.Key(supported.ApiKey)
		for _, path := range listPaths(reflect.TypeOf(key.Request()).Elem()) {
			for _, names := range []string{"repeated", "distinct"} {
				t.Run(fmt.Sprint(key.Name(), path, names), func(t *testing.T) {
					if request := largestRequest(key, supported.MaxVersion, path, names == "distinct"); request != nil {
						f.send(t, f.at.Kafka, floodConnections, kafkaLogin, request)
						f.dropBacklog(t)
					}
				})
			}
		}
	}
	f.awaitRelease("all requests")
}

// addLargeGroup creates a topic and a group with a member of 900 kB. Both have the name "0", which requests repeat.
func (f *flood) addLargeGroup(t *testing.T) {
	c, err := net.Dial("tcp", f.at.Kafka)
	harness.Must(t, err)
	defer c.Close()

	call := func(frames []byte, responses int) (body []byte) {
		_, err := c.Write(frames)
		harness.Must(t, err)
		for range responses {
			var size [4]byte
			_, err = io.ReadFull(c, size[:])
			harness.Must(t, err)
			body = make([]byte, binary.BigEndian.Uint32(size[:]))
			_, err = io.ReadFull(c, body)
			harness.Must(t, err)
		}
		return body[4:]
	}

	call(kafkaLogin(0), 2)
	call(kafkaFrames(&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("0")}}}), 1)
	call(kafkaFrames(&kmsg.FindCoordinatorRequest{CoordinatorKey: "0"}), 1)

	var joined kmsg.JoinGroupResponse
	harness.Must(t, joined.ReadFrom(call(kafkaFrames(&kmsg.JoinGroupRequest{
		Group:                "0",
		SessionTimeoutMillis: int32((30 * time.Minute).Milliseconds()),
		ProtocolType:         "large",
		Protocols:            []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: make([]byte, 900_000)}},
	}), 1)))
	harness.Must(t, kerr.ErrorForCode(joined.ErrorCode))
	call(kafkaFrames(&kmsg.SyncGroupRequest{Group: "0", Generation: joined.Generation, MemberID: joined.MemberID}), 1)
}

// listPaths returns the field names that lead to each list in a request, also within other lists.
func listPaths(request reflect.Type) (paths [][]string) {
	for field := range request.Fields() {
		if field.Type.Kind() != reflect.Slice || field.Type.Elem().Kind() == reflect.Uint8 {
			continue
		}

		paths = append(paths, []string{field.Name})
		if element := field.Type.Elem(); element.Kind() == reflect.Struct {
			for _, inner := range listPaths(element) {
				paths = append(paths, append([]string{field.Name}, inner...))
			}
		}
	}
	return paths
}

// largestRequest returns the frame of a request whose list at path fills its size limit. It takes the latest version that
// names topics and has that list, and returns nil if there is none.
func largestRequest(key kmsg.Key, version int16, path []string, distinct bool) []byte {
	if key == kmsg.Produce || key == kmsg.Fetch {
		version = 12
	} else if key == kmsg.OffsetCommit || key == kmsg.OffsetFetch {
		version = 9
	}

	encode := func(n int) []byte {
		req := key.Request()
		fillList(reflect.ValueOf(req).Elem(), path, n, distinct)
		req.SetVersion(version)
		return kafkaFrames(req)
	}

	const sample = 1000
	for ; version >= 0; version-- {
		perSample := len(encode(2*sample)) - len(encode(sample))
		if perSample == 0 {
			continue
		}

		n := kafkaLimit(key) * sample / perSample
		frame := encode(n)
		for len(frame) > kafkaLimit(key) { // later names are longer
			n = n * (kafkaLimit(key) - 100) / len(frame)
			frame = encode(n)
		}
		return frame
	}
	return nil
}

// fillList gives the list at path n elements, and the lists that lead to it one.
func fillList(v reflect.Value, path []string, n int, distinct bool) {
	setNames(v, 0)
	list := v.FieldByName(path[0])
	if len(path) > 1 {
		list.Set(reflect.MakeSlice(list.Type(), 1, 1))
		fillList(list.Index(0), path[1:], n, distinct)
		return
	}

	list.Set(reflect.MakeSlice(list.Type(), n, n))
	for i := range n {
		if distinct {
			setNames(list.Index(i), i)
		} else if i == 0 {
			setNames(list.Index(0), 0)
		} else {
			list.Index(i).Set(list.Index(0))
		}
	}
}

// setNames sets the strings, partitions and IDs in v to a number. It leaves out lists and optional strings.
func setNames(v reflect.Value, number int) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(strconv.FormatInt(int64(number), 36))
	case reflect.Int32, reflect.Int64:
		v.SetInt(int64(number))
	case reflect.Struct:
		for field, value := range v.Fields() {
			switch {
			case field.Name == "Partition", field.Type.Kind() == reflect.String:
				setNames(value, number)
			case field.Name == "Topic" && field.Type.Kind() == reflect.Pointer:
				value.Set(reflect.ValueOf(new(strconv.FormatInt(int64(number), 36))))
			case field.Name == "ResourceType" && field.Type.Kind() == reflect.Int8:
				value.SetInt(int64(kmsg.ConfigResourceTypeTopic))
			}
		}
	}
}

func floodMQTT(t *testing.T) {
	f := startFlood(t)
	publisher := f.at.DialMQTT(t, "publisher", func(o *mqtt.ClientOptions) { o.SetUsername("noisy:noisy").SetPassword("pw") })
	var last mqtt.Token
	for i := range 5000 {
		last = publisher.Publish(fmt.Sprint("r/", i), 1, true, make([]byte, 4000))
	}
	harness.WaitToken(t, last)

	for _, names := range []string{"repeated", "distinct", "distinct and matching"} {
		for _, count := range []int{100, 1000, 90_000} {
			t.Run(fmt.Sprint(count, " ", names), func(t *testing.T) {
				subscribe := wiretest.SubscribeRequest{ID: 1}
				for i := range count {
					name := map[string]string{"repeated": "#", "distinct": fmt.Sprint("r/", i)}[names]
					subscribe.Filters = append(subscribe.Filters, mqttwire.Filter{
						Name: cmp.Or(name, fmt.Sprint("+/", i)),
						QoS:  byte(i % 2),
					})
				}

				f.send(t, f.at.MQTT, 20, mqttLogin, subscribe.Append(nil, mqttwire.V5))
			})
		}
	}
}

func mqttLogin(i int) []byte {
	connect := wiretest.ConnectRequest{
		Version:     mqttwire.V5,
		ClientID:    harness.Name(fmt.Sprint("client", i)),
		HasUser:     true,
		User:        "noisy:noisy",
		HasPassword: true,
		Password:    []byte("pw"),
	}
	return connect.Append(nil)
}

func startHTTPFlood(t *testing.T) *flood {
	f := startFlood(t)
	f.at.API().Must(t, "PUT", "users/noisy", `{"password":"pw","tags":"administrator"}`)
	f.at.API().Must(t, "PUT", "users/0", `{"password":"pw","tags":""}`)
	return f
}

// floodPath returns the path of an operation on the object "0" in the tenant "noisy".
func floodPath(op *api.Declaration) string {
	path := routeVariable.ReplaceAllString(strings.ReplaceAll(op.Paths()[0], "{vhost}", "noisy"), "0")
	if !strings.HasPrefix(path, "/") {
		return "/api/" + path
	}
	return path
}

// floodHTTP reads no response, so it would not notice if the node refused all its bodies before decoding them.
func TestFloodHasABodyOfEachListThatTheNodeDecodes(t *testing.T) {
	slow.Skip(t)
	noisy := startHTTPFlood(t).at.API().As("noisy", "pw")

	for _, op := range api.Declarations() {
		for list, input := range longLists(op, true) {
			if !input.isSmallestBody {
				continue
			}

			status, response := noisy.Call(t, op.Method(), floodPath(op), input.body)
			if status == http.StatusRequestEntityTooLarge {
				t.Errorf("%s with %s: got %d %s, want the body to be decoded", op.Route, list, status, response)
			}
		}
	}
}

func floodHTTP(t *testing.T) {
	f := startHTTPFlood(t)

	for _, op := range api.Declarations() {
		path := floodPath(op)
		for _, names := range []string{"repeated", "distinct"} {
			for list, target := range longLists(op, names == "distinct") {
				t.Run(strings.Join([]string{op.Route, list, names}, " "), func(t *testing.T) {
					request := fmt.Appendf(nil, "%s %s%s HTTP/1.1\r\nHost: %s\r\nAuthorization: Basic %s\r\n"+
						"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
						op.Method(), path, target.query, f.at.HTTP, base64.StdEncoding.EncodeToString([]byte("noisy:pw")),
						len(target.body), target.body)

					f.send(t, f.at.HTTP, floodConnections, func(int) []byte { return nil }, request)
				})
			}
		}
	}
}

// httpInput is the part of an HTTP request that holds a list.
type httpInput struct {
	query, body    string
	isSmallestBody bool // of its list
}

// longLists returns an input for each list that an operation takes, in which that list fills the size limit.
func longLists(op *api.Declaration, distinct bool) map[string]httpInput {
	repeat := func(format, separator string, limit int) string {
		var text strings.Builder
		for i := 0; text.Len() < limit-200; i++ {
			name := "0"
			if distinct {
				name = strconv.Itoa(i)
			}
			text.WriteString(strings.ReplaceAll(format, "NAME", name) + separator)
		}
		return strings.TrimSuffix(text.String(), separator)
	}

	inputs := map[string]httpInput{}
	for _, p := range api.Parameters(op.Request) {
		if p.In == api.InQuery && p.Field.Type.Kind() == reflect.Slice {
			inputs[p.Name] = httpInput{query: "?" + repeat(p.Name+"=NAME", "&", 60_000)}
		}
	}

	// The node refuses a body with too many values before it decodes them, so smaller bodies are tried too.
	addBodies := func(field, element string, limit int) {
		least := min(limit, 512<<10)
		for size := limit; size >= least; size /= 4 {
			inputs[fmt.Sprint(field, " ", size)] = httpInput{
				body:           fmt.Sprintf(`{%q:[%s]}`, field, repeat(element, ",", size)),
				isSmallestBody: size/4 < least,
			}
		}
	}

	body, hasBody := op.Request.FieldByName("Body")
	switch {
	case !hasBody:
	case body.Type == reflect.TypeFor[api.Definitions]():
		// The tenant of the queues does not exist, so that each is a problem in the response.
		addBodies("queues", `{"name":"NAME","vhost":"none"}`, rest.LargestBody)
	case body.Type.Kind() == reflect.Struct:
		for _, field := range reflect.VisibleFields(body.Type) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.Type.Kind() != reflect.Slice || field.Type == reflect.TypeFor[json.RawMessage]() {
				continue
			}

			element := `"NAME"`
			if field.Type.Elem().Kind() == reflect.Struct {
				element = cmp.Or(httpElements[name], "{}")
			}
			addBodies(name, element, int(cmp.Or(op.MaxBody, 64<<10)))
		}
	}
	return inputs
}

// httpElements has valid elements for the lists of objects, by their field.
var httpElements = map[string]string{
	"mqtt": `{"effect":"allow","access":"read","filter":"NAME/#"}`,
	"acls": `{"effect":"allow","access":"read","resource":"topic","name":"NAME"}`,
}
