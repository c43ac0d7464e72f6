package transport

import (
	"bufio"
	"fmt"
	"io"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// The library's NetworkTransport makes the calls to peers, but this file serves them. The library's decoder grows the data
// of an entry by 256 KiB at a time and copies it at each step, so an entry of 15 MiB would allocate 450 MiB. The
// NetworkTransport has no setting for that.
//
// A request is a byte with its type, followed by its arguments in MessagePack. The bytes of a checkpoint follow the
// arguments. A response is the text of an error, which may be empty, followed by the result.

// These are the request types of the NetworkTransport.
const (
	callAppendEntries byte = iota
	callRequestVote
	callInstallSnapshot
	callTimeoutNow
	callRequestPreVote
)

const (
	// requestBuffer is the size in bytes of the read buffer of each connection.
	requestBuffer = 256 << 10
	// allocationStep is the most bytes that the decoder allocates for data that has not arrived yet.
	allocationStep = 32 << 20
)

// callFormat configures the encoders and decoders of all connections. It is safe for concurrent use.
var callFormat = func() *codec.MsgpackHandle {
	format := new(codec.MsgpackHandle)
	format.MaxInitLen = allocationStep
	return format
}()

// serve passes the requests on c to l.requests, one at a time, until c fails or the layer is closed. It then closes c.
func (l *layer) serve(c net.Conn) {
	defer func() { _ = c.Close() }() // the caller sees the failure, and reports it

	in := bufio.NewReaderSize(c, requestBuffer)
	out := bufio.NewWriter(c)
	decoder := codec.NewDecoder(in, callFormat)
	encoder := codec.NewEncoder(out, callFormat)
	for {
		request, err := readRequest(in, decoder)
		if err != nil {
			return
		}
		response, ok := l.call(request)
		if !ok || writeResponse(out, encoder, response) != nil {
			return
		}
	}
}

// call hands a request to the group and waits for the response. It reports false if the layer is closed first.
func (l *layer) call(request raft.RPC) (raft.RPCResponse, bool) {
	responses := make(chan raft.RPCResponse, 1)
	request.RespChan = responses
	select {
	case l.requests <- request:
	case <-l.done:
		return raft.RPCResponse{}, false
	}

	select {
	case response := <-responses:
		return response, true
	case <-l.done:
		return raft.RPCResponse{}, false
	}
}

// readRequest reads the next request. decoder must read from in.
func readRequest(in *bufio.Reader, decoder *codec.Decoder) (raft.RPC, error) {
	kind, err := in.ReadByte()
	if err != nil {
		return raft.RPC{}, err
	}

	var request raft.RPC
	switch kind {
	case callAppendEntries:
		request.Command = new(raft.AppendEntriesRequest)
	case callRequestVote:
		request.Command = new(raft.RequestVoteRequest)
	case callInstallSnapshot:
		request.Command = new(raft.InstallSnapshotRequest)
	case callTimeoutNow:
		request.Command = new(raft.TimeoutNowRequest)
	case callRequestPreVote:
		request.Command = new(raft.RequestPreVoteRequest)
	default:
		return raft.RPC{}, fmt.Errorf("transport: unknown request type %d", kind)
	}
	if err := decoder.Decode(request.Command); err != nil {
		return raft.RPC{}, err
	}

	if install, ok := request.Command.(*raft.InstallSnapshotRequest); ok {
		request.Reader = io.LimitReader(in, install.Size)
	}
	return request, nil
}

// writeResponse sends a response. encoder must write to out.
func writeResponse(out *bufio.Writer, encoder *codec.Encoder, response raft.RPCResponse) error {
	var failure string
	if response.Error != nil {
		failure = response.Error.Error()
	}

	if err := encoder.Encode(failure); err != nil {
		return err
	}
	if err := encoder.Encode(response.Response); err != nil {
		return err
	}
	return out.Flush()
}
