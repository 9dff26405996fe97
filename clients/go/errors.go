package merganser

import (
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

// Code is the stable name of a kind of failure. It is an error, so that errors.Is(err, ErrChanged) works.
// Only ErrUncertain means that a write may have taken effect.
type Code string

// The codes of an [Error]. The API reference explains each under the name of its detail.
const (
	ErrAlreadyExists     Code = "already_exists"
	ErrBaseNeeded        Code = "base_needed" // See [Basis.WithBase].
	ErrChanged           Code = "changed"     // The condition of a write does not hold.
	ErrClockSkew         Code = "clock_skew"
	ErrConflict          Code = "conflict" // Another administrative change came first.
	ErrContextRequired   Code = "context_required"
	ErrDiskFull          Code = "disk_full"
	ErrInvalidArgument   Code = "invalid_argument"
	ErrInvalidContext    Code = "invalid_context"
	ErrInvalidValue      Code = "invalid_value"
	ErrKeyTooHot         Code = "key_too_hot"
	ErrLate              Code = "late"
	ErrLimitReached      Code = "limit_reached"
	ErrMissingRight      Code = "missing_right"
	ErrNoMajority        Code = "no_majority" // Too few voters are reachable.
	ErrNotEnoughReplicas Code = "not_enough_replicas"
	ErrNotFound          Code = "not_found"
	ErrNotServing        Code = "not_serving"
	ErrOperandLimit      Code = "operand_limit"
	ErrOverloaded        Code = "overloaded"
	ErrRefused           Code = "refused" // The cluster's state does not allow the request.
	ErrRequestIDReused   Code = "request_id_reused"
	ErrServer            Code = "server" // A node failed internally or broke the protocol.
	ErrSiblingLimit      Code = "sibling_limit"
	ErrStale             Code = "stale" // No reachable replica has what the session has seen.
	ErrTooLarge          Code = "too_large"
	ErrUnavailable       Code = "unavailable"        // No node responded, or the context ended.
	ErrUncertain         Code = "uncertain"          // See [UncertainError].
	ErrUnknownDatacenter Code = "unknown_datacenter" // See [LocalDatacenter].
	ErrUnknownKeyspace   Code = "unknown_keyspace"
	ErrUnknownSeal       Code = "unknown_seal" // The nodes do not know the key that signed a context.
	ErrUnresolved        Code = "unresolved"   // One value was required, but the key has siblings or unmerged operands.
)

func (c Code) Error() string { return string(c) }

// Error describes a failure. Every error of this package is or wraps one.
type Error struct {
	Code    Code
	Message string
	// Node is the address of the node that was tried, if any.
	Node string
	// Problem holds the details that the node sent, if any.
	Problem *pb.Problem

	cause         error
	last          *Error // for an uncertain write, the failure of its last attempt
	unknownEffect bool   // whether this attempt may have changed anything
	// cancelsDuplicates tells whether attempts of this write at several nodes count once.
	cancelsDuplicates bool
	isUnimplemented   bool // whether the node does not know the call
}

func (e *Error) Error() string { return fmt.Sprintf("merganser: %s: %s", string(e.Code), e.describe()) }

// Is reports whether target is the error's [Code].
func (e *Error) Is(target error) bool { return target == e.Code }

// Unwrap returns the local cause, such as [context.Canceled] or a file error, or nil.
func (e *Error) Unwrap() error { return e.cause }

func (e *Error) describe() string {
	if e.Node == "" {
		return e.Message
	}
	return e.Message + " (node " + e.Node + ")"
}

// orNil converts e to an error that is nil if e is.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

func (e *Error) retryAfter() time.Duration {
	ms := max(e.Problem.GetOverloaded().GetRetryAfterMs(), e.Problem.GetKeyTooHot().GetRetryAfterMs())
	return time.Duration(ms) * time.Millisecond
}

func (e *Error) isReplyTooLarge() bool {
	return e != nil && e.Problem.GetTooLarge().GetWhat() == "reply"
}

func errorf(code Code, format string, arguments ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, arguments...)}
}

func wrap(code Code, cause error) *Error {
	return &Error{Code: code, Message: cause.Error(), cause: cause}
}

// protocolError describes a reply that breaks the protocol, and so says nothing about a write's effect.
func protocolError(message string) *Error {
	return &Error{Code: ErrServer, Message: message, unknownEffect: true}
}

// fromStatus converts the failure of a gRPC call. sent tells whether the call reached a connection.
func fromStatus(err error, sent bool) *Error {
	s := status.Convert(err)
	if !sent {
		return &Error{Code: ErrUnavailable, Message: s.Message()}
	}
	for _, detail := range s.Details() {
		if problem, ok := detail.(*pb.Problem); ok {
			return fromProblem(problem)
		}
	}
	return fromCode(s.Code(), s.Message())
}

func fromCode(code codes.Code, message string) *Error {
	e := &Error{Message: message}
	switch code {
	case codes.Unavailable, codes.Canceled, codes.DeadlineExceeded, codes.Aborted, codes.Unknown:
		e.Code, e.unknownEffect = ErrUnavailable, true
	case codes.Unimplemented:
		e.Code, e.Message = ErrUnavailable, "the server is not a Merganser node, or runs a different version"
		e.isUnimplemented = true
	case codes.InvalidArgument, codes.OutOfRange:
		e.Code = ErrInvalidArgument
	case codes.AlreadyExists:
		e.Code = ErrAlreadyExists
	case codes.NotFound:
		e.Code = ErrNotFound
	case codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated:
		e.Code = ErrRefused
	default:
		e.Code, e.unknownEffect = ErrServer, true
	}
	return e
}

func fromProblem(problem *pb.Problem) *Error {
	e := &Error{Message: problem.GetMessage(), Problem: problem}
	message := problem.ProtoReflect()
	detail := message.WhichOneof(message.Descriptor().Oneofs().ByName("detail"))
	switch {
	case problem.GetNotEnoughReplicas().GetOfVoters():
		e.Code = ErrNoMajority
	case problem.GetInvalidContext().GetReason() == pb.InvalidContext_REASON_UNKNOWN_SEAL:
		e.Code = ErrUnknownSeal
	case detail != nil:
		e.Code = Code(detail.Name())
	default:
		// There is no detail, or it is newer than this client.
		e = fromCode(codes.Code(problem.GetCode()), problem.GetMessage())
		e.Problem = problem
		if problem.GetRetry() > pb.Problem_RETRY_NO && codes.Code(problem.GetCode()) != codes.Internal {
			e.Code = ErrUnavailable
		}
	}
	if problem.GetEffect() != pb.Problem_EFFECT_UNSPECIFIED {
		e.unknownEffect = problem.GetEffect() != pb.Problem_EFFECT_NONE
	}
	return e
}
