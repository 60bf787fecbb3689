# The part of an account that moto cannot hold; see test_import.py.
resource "aws_ssm_patch_baseline" "ours" {
  name             = "ours"
  operating_system = "DEBIAN"
  approved_patches = ["openssl"]
  rejected_patches = ["nginx"]
}

resource "aws_ssm_default_patch_baseline" "debian" {
  baseline_id      = aws_ssm_patch_baseline.ours.id
  operating_system = "DEBIAN"
}

resource "aws_ssm_patch_group" "web" {
  baseline_id = aws_ssm_patch_baseline.ours.id
  patch_group = "web"
}

resource "aws_ssm_maintenance_window_target" "web" {
  window_id     = aws_ssm_maintenance_window.nightly.id
  name          = "web"
  resource_type = "INSTANCE"
  targets {
    key    = "tag:Patch Group"
    values = ["web"]
  }
}

resource "aws_ssm_maintenance_window_task" "patch" {
  window_id       = aws_ssm_maintenance_window.nightly.id
  name            = "patch"
  task_type       = "RUN_COMMAND"
  task_arn        = "AWS-RunPatchBaselineWithHooks"
  priority        = 2
  max_concurrency = "2"
  max_errors      = "1"
  targets {
    key    = "WindowTargetIds"
    values = [aws_ssm_maintenance_window_target.web.id]
  }
  task_invocation_parameters {
    run_command_parameters {
      parameter {
        name   = "Operation"
        values = ["Install"]
      }
      parameter {
        name   = "PreInstallHookDocName"
        values = [aws_ssm_document.tidy.name]
      }
    }
  }
}

resource "aws_ssm_association" "daily" {
  name                = aws_ssm_document.tidy.name
  association_name    = "daily"
  schedule_expression = "rate(1 day)"
  max_concurrency     = "3"
  max_errors          = "0"
  targets {
    key    = "tag:role"
    values = ["web"]
  }
}

resource "aws_ssm_document" "holidays" {
  name            = "holidays"
  document_type   = "ChangeCalendar"
  document_format = "TEXT"
  content         = <<-END
    BEGIN:VCALENDAR
    X-CALENDAR-TYPE:DEFAULT_OPEN
    BEGIN:VEVENT
    DTSTART:20991224T000000Z
    DTEND:20991227T000000Z
    END:VEVENT
    END:VCALENDAR
  END
}
