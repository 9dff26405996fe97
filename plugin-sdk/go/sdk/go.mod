module merganser

go 1.27.0
