module merganser

go 1.24.0
