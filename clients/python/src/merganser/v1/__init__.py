"""The generated gRPC stubs of the package merganser.v1."""
